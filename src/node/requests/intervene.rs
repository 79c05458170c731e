//! What can be done to a lock that another run holds: ask that run to end, or take the lock away.

use super::Order;
use super::script::{FORCE, KeyNames, STOP, eval, letters, of_these};
use crate::lease::{Key, SideKey, Token};

/// Asks the holder to end its job. The reply says whether `token` still holds the lock.
pub fn request_stop(key: &Key, token: Token) -> Order<'_> {
    let pack = move |names: &KeyNames| eval(STOP, key, &[], names).arg(token.to_string()).arg("").take();
    Order { key, pack: Box::new(pack) }
}

/// Deletes the lock if it still has the `value` that `Inspect` returned. The reply says whether it was deleted.
pub fn delete_lock<'a>(key: &'a Key, value: &'a [u8]) -> Order<'a> {
    let pack = move |names: &KeyNames| {
        let side_keys = of_these(vec![SideKey::Wake], names);
        let mut cmd = eval(FORCE, key, &side_keys, names);
        cmd.arg(Token::random().to_string()).arg(letters(&side_keys)).arg(value).take()
    };
    Order { key, pack: Box::new(pack) }
}
