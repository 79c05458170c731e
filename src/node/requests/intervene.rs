//! What can be done to a lock that another run holds: ask that run to end, or take the lock away.

use super::YesNoRequest;
use super::script::{FORCE, STOP, call};
use crate::lease::{Key, SideKey, Token};

/// Asks the holder to end its job. The reply says whether `token` still holds the lock.
pub fn request_stop(key: &Key, token: Token) -> YesNoRequest<'_> {
    YesNoRequest::new(key, move |names| call(&[STOP], key, &token.to_string(), &[], names))
}

/// Deletes the lock if it still has the `value` that `Inspect` returned. The reply says whether it was deleted.
pub fn delete_lock<'a>(key: &'a Key, value: &'a [u8]) -> YesNoRequest<'a> {
    let token = Token::random().to_string();
    YesNoRequest::new(key, move |names| {
        call(&[FORCE], key, &token, &[SideKey::Wake], names).arg(value).take()
    })
}
