//! The names of side keys in a cluster. They must lie in the same hash slot as the lock, or no script could use both.

use crate::lease::{Key, SideKey};

/// The name of a side key in a cluster: it ends with the first number that puts it in the lock's hash slot.
///
/// A hash tag (`{KEY}:wake`) would fail for keys that contain braces, and would not match the ACL pattern `~KEY:*`.
pub fn side_key_in_cluster(key: &Key, side_key: SideKey) -> Vec<u8> {
    let name = key.side_key(side_key);
    let wanted = hash_slot(key.as_bytes());
    if hash_slot(&name) == wanted {
        return name;
    }
    // The checksum of `job:wake:12` continues that of `job:wake:1`, which saves most of the work.
    let start = checksum(checksum(0, &name), b":");
    let mut sums = Vec::new();
    loop {
        let number = sums.len();
        let before = if number < 10 { start } else { sums[number / 10] };
        let sum = checksum(before, &[b"0123456789"[number % 10]]);
        if sum % SLOTS == wanted {
            return [&name, format!(":{number}").as_bytes()].concat();
        }
        sums.push(sum);
    }
}

const SLOTS: u16 = 16384;

/// The hash slot of a key: a checksum of the key, or of the text between its first braces.
fn hash_slot(key: &[u8]) -> u16 {
    let between = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        rest.iter().position(|byte| *byte == b'}').filter(|length| *length > 0).map(|length| &rest[..length])
    });
    checksum(0, between.unwrap_or(key)) % SLOTS
}

/// CRC-16/XMODEM, continued from the checksum of the bytes before.
fn checksum(before: u16, bytes: &[u8]) -> u16 {
    let shift = |sum: u16, _| sum << 1 ^ if sum & 0x8000 == 0 { 0 } else { 0x1021 };
    bytes.iter().fold(before, |sum, byte| (0..8).fold(sum ^ u16::from(*byte) << 8, shift))
}

#[cfg(test)]
mod tests {
    use super::{hash_slot, side_key_in_cluster};
    use crate::lease::{Key, SideKey};

    #[test]
    fn a_slot_is_the_one_that_redis_gives() {
        // As CLUSTER KEYSLOT says.
        for (key, slot) in [
            ("123456789", 12739),
            ("job", 2906),
            ("{a}b", 15495),
            ("a}b", 7866),
            ("{}x", 10595),
            ("a{}b", 13694),
        ] {
            assert_eq!(hash_slot(key.as_bytes()), slot, "{key}");
        }
    }

    #[test]
    fn side_keys_share_the_hash_slot_of_their_lock() {
        for name in ["job", "{a}b", "a}b", "{}x", "a{}b", "x{y"] {
            let key = Key::new(name.into()).unwrap();
            for side_key in SideKey::ALL {
                let names = side_key_in_cluster(&key, side_key);
                assert_eq!(hash_slot(&names), hash_slot(name.as_bytes()), "{name}");
                assert!(names.starts_with(&key.side_key(side_key)));
            }
        }
    }

    /// Old and new versions must use the same keys.
    #[test]
    fn side_key_names_match_those_of_earlier_versions() {
        let key = Key::new(b"job".into()).unwrap();
        let released = [SideKey::Wake, SideKey::Fence, SideKey::Last, SideKey::Tick];
        let names = released.map(|side_key| side_key_in_cluster(&key, side_key));
        let expected: [&[u8]; 4] =
            [b"job:wake:11776", b"job:fence:16943", b"job:last:40751", b"job:tick:11665"];
        assert_eq!(names, expected);
    }
}
