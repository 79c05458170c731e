//! Recording the start of a run.

use super::script::{BEGIN, HISTORY, KeyNames, call, json};
use super::{Request, TO_HOLD, text};
use crate::lease::{Key, SideKey, Start, Token};
use crate::node::fault::Fault;
use redis::{Cmd, Value};

/// Stores the start of a run if that holds the lock, which the reply says.
pub struct Begin<'a> {
    pub key: &'a Key,
    pub token: Token,
    pub start: &'a Start,
}

impl Request for Begin<'_> {
    type Reply = bool;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        let wanted = [SideKey::Wake, SideKey::Runs];
        call(&[HISTORY, BEGIN], self.key, &self.token.to_string(), &wanted, names)
            .arg(json(self.start))
            .take()
    }

    fn read(&self, reply: Value) -> Result<bool, Fault> {
        match &*text(&reply)? {
            "ours" => Ok(true),
            "not ours" => Ok(false),
            _ => Err(Fault::unexpected()),
        }
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (self.key, TO_HOLD)
    }
}
