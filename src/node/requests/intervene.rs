//! What can be done to a lock that another run holds: ask that run to end, or take the lock away.

use super::script::{FORCE, KeyNames, STOP, eval, letters, of_these};
use super::{Request, TO_HOLD};
use crate::lease::{Key, SideKey, Token};
use crate::node::fault::Fault;
use redis::{Cmd, Value};

/// Asks the holder to end its job. The reply says whether `token` still holds the lock.
pub struct Stop<'a> {
    pub key: &'a Key,
    /// The holder's token.
    pub token: Token,
}

impl Request for Stop<'_> {
    type Reply = bool;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        eval(STOP, self.key, &[], names).arg(self.token.to_string()).arg("").take()
    }

    fn read(&self, reply: Value) -> Result<bool, Fault> {
        Ok(reply == Value::Int(1))
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (self.key, TO_HOLD)
    }
}

/// Deletes the lock if it still has `value`. The reply says whether it was deleted.
pub struct Force<'a> {
    pub key: &'a Key,
    /// The value that [`Inspect`](super::Inspect) returned.
    pub value: &'a [u8],
}

impl Request for Force<'_> {
    type Reply = bool;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        let side_keys = of_these(vec![SideKey::Wake], names);
        let mut cmd = eval(FORCE, self.key, &side_keys, names);
        cmd.arg(Token::random().to_string()).arg(letters(&side_keys)).arg(self.value);
        cmd
    }

    fn read(&self, reply: Value) -> Result<bool, Fault> {
        Ok(reply == Value::Int(1))
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (self.key, TO_HOLD)
    }
}
