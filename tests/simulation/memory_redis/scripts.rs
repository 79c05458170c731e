//! `EVAL`: the real scripts, in Lua 5.1, with the conversions that Redis makes.

use super::{Reply, Store};
use mlua::{Function, Lua, Value, Variadic};
use redlock_run::protocol::SCRIPTS;
use std::collections::BTreeMap;

const REDIS: &str = "
    redis = {pcall = ...}
    function redis.call(...)
      local reply = redis.pcall(...)
      if type(reply) == 'table' and reply.err then error(reply.err, 0) end
      return reply
    end";

/// The scripts with which the client detects a cluster.
const CLIENT_SCRIPTS: [(&str, &str); 2] =
    [("cluster_nodes", "return redis.pcall('CLUSTER','NODES')"), ("cluster_probe", "return 1")];

pub(crate) struct Scripts {
    lua: Lua,
    /// The name and the code of each script, by its text.
    compiled: BTreeMap<&'static str, (&'static str, Function)>,
}

impl Scripts {
    pub(crate) fn new() -> mlua::Result<Self> {
        let lua = Lua::new();
        let pcall = lua.create_function(|lua, words: Variadic<String>| {
            let reply = lua.app_data_mut::<Store>().expect("a running script").call(&words);
            to_lua(lua, reply)
        })?;
        lua.load(REDIS).call::<()>(pcall)?;
        let mut compiled = BTreeMap::new();
        let texts = SCRIPTS.iter().map(|(name, script)| (*name, script.text));
        for (name, text) in texts.chain(CLIENT_SCRIPTS) {
            compiled.insert(text, (name, lua.load(text).set_name(name).into_function()?));
        }
        Ok(Self { lua, compiled })
    }

    /// Takes the words after `EVAL`. Returns the script's name and its reply.
    pub(crate) fn eval(&self, store: &mut Store, words: &[String]) -> (&'static str, Reply) {
        let (name, code) = &self.compiled[words[0].as_str()];
        let (keys, arguments) = words[2..].split_at(words[1].parse().unwrap());
        self.lua.set_app_data(std::mem::take(store));
        self.lua.globals().set("KEYS", keys).unwrap();
        self.lua.globals().set("ARGV", arguments).unwrap();
        // This Redis refuses nothing, so no script may fail.
        let reply = code.call(()).unwrap_or_else(|error| panic!("{name}.lua has failed: {error}"));
        *store = self.lua.remove_app_data().unwrap();
        (name, from_lua(&reply))
    }
}

fn to_lua(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    Ok(match reply {
        Reply::Nil => Value::Boolean(false),
        Reply::Number(number) => Value::Number(number as f64),
        Reply::Text(text) => Value::String(lua.create_string(text)?),
        Reply::Status(text) => Value::Table(lua.create_table_from([("ok", text)])?),
        Reply::Error(text) => Value::Table(lua.create_table_from([("err", text)])?),
        Reply::List(items) => {
            let items: mlua::Result<Vec<_>> =
                items.into_iter().map(|item| to_lua(lua, item)).collect();
            Value::Table(lua.create_sequence_from(items?)?)
        }
    })
}

fn from_lua(value: &Value) -> Reply {
    match value {
        Value::Boolean(true) => Reply::Number(1),
        Value::Integer(number) => Reply::Number(*number),
        Value::Number(number) => Reply::Number(*number as i64),
        Value::String(text) => Reply::Text(text.to_string_lossy()),
        Value::Table(table) => match (table.get("err"), table.get("ok")) {
            (Ok(Some(text)), _) => Reply::Error(text),
            (_, Ok(Some(text))) => Reply::Status(text),
            _ => {
                Reply::List(table.sequence_values().map(|item| from_lua(&item.unwrap())).collect())
            }
        },
        _ => Reply::Nil,
    }
}
