//! What the key `job` can hold.

use redis::Value;

pub(super) struct State {
    pub(super) name: &'static str,
    pub(super) occupant: Occupant,
    pub(super) steps: &'static [Step],
    /// The state is reached once these keys exist.
    pub(super) keys: &'static [&'static str],
}

/// Decides which calls are refused, and how.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occupant {
    Nobody,
    Readers,
    Pause,
    /// No lock of any library looks like this.
    Data,
    Other,
}

pub(super) enum Step {
    /// A call that must succeed.
    Call(&'static str),
    /// The options of a run that keeps its lock.
    Hold(&'static str),
    /// A Redis command, and its reply.
    Redis(&'static str, Value),
}

const SCHEDULED_RUN: Step = Step::Call("--schedule @monthly -k job true");
const DEPLOYMENT: Step = Step::Call("--newest 7 -k job true");
const SLOT: Step = Step::Hold("--slots 2 --ttl 10m -k job");
const EXPIRES_IN_A_DAY: Step = Step::Redis("EXPIRE job 86400", Value::Int(1));

pub(super) static STATES: [State; 10] = [
    State {
        name: "idle with records",
        occupant: Occupant::Nobody,
        steps: &[SCHEDULED_RUN, DEPLOYMENT],
        keys: &[],
    },
    State {
        name: "a run",
        occupant: Occupant::Other,
        steps: &[SCHEDULED_RUN, DEPLOYMENT, Step::Hold("--ttl 10m -k job")],
        keys: &["job"],
    },
    State {
        name: "readers",
        occupant: Occupant::Readers,
        steps: &[Step::Hold("-s --ttl 10m -k job"), Step::Hold("-s --ttl 1h -k job")],
        keys: &["job"],
    },
    State {
        name: "slots",
        occupant: Occupant::Other,
        steps: &[SLOT, SLOT],
        keys: &["job", "job:slot:2"],
    },
    State {
        name: "acquire",
        occupant: Occupant::Other,
        steps: &[SCHEDULED_RUN, DEPLOYMENT, Step::Call("acquire --ttl 1h job")],
        keys: &["job"],
    },
    State {
        name: "a pause",
        occupant: Occupant::Pause,
        steps: &[SCHEDULED_RUN, DEPLOYMENT, Step::Call("pause --for 4h job")],
        keys: &["job"],
    },
    State {
        name: "another library's lock",
        occupant: Occupant::Other,
        steps: &[Step::Redis("SET job token EX 3600", Value::Okay)],
        keys: &["job"],
    },
    State {
        name: "a hash with an expiry",
        occupant: Occupant::Other,
        steps: &[Step::Redis("HSET job field value", Value::Int(1)), EXPIRES_IN_A_DAY],
        keys: &["job"],
    },
    State {
        name: "a list with an expiry",
        occupant: Occupant::Data,
        steps: &[Step::Redis("RPUSH job a b", Value::Int(2)), EXPIRES_IN_A_DAY],
        keys: &["job"],
    },
    State {
        name: "a string without an expiry",
        occupant: Occupant::Other,
        steps: &[Step::Redis("SET job data", Value::Okay)],
        keys: &["job"],
    },
];
