//! Commands as clients send them: `*N`, then N times `$LENGTH` and text.

/// The length of the first whole command in `bytes`.
pub(crate) fn length_of_command(bytes: &[u8]) -> Option<usize> {
    let (parts, mut at) = number_line(bytes, 0)?;
    for _ in 0..parts {
        let (length, start) = number_line(bytes, at)?;
        at = start + length + 2;
    }
    (at <= bytes.len()).then_some(at)
}

/// Whether the whole command `bytes` is called `name`, which may include its first argument.
pub(crate) fn is_called(bytes: &[u8], name: &str) -> bool {
    let Some((_, mut next)) = number_line(bytes, 0) else { return false };
    name.splitn(2, ' ').all(|word| {
        number_line(bytes, next).is_some_and(|(length, at)| {
            next = at + length + 2;
            bytes[at..at + length].eq_ignore_ascii_case(word.as_bytes())
        })
    })
}

/// The number on the line at `from` (after its type byte), and where the next line starts.
fn number_line(bytes: &[u8], from: usize) -> Option<(usize, usize)> {
    let rest = bytes.get(from + 1..)?;
    let end = rest.windows(2).position(|pair| pair == b"\r\n")?;
    let number = std::str::from_utf8(&rest[..end]).ok()?.parse().ok()?;
    Some((number, from + 1 + end + 2))
}
