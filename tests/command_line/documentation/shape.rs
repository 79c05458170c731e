//! Reduces a line of output to what is the same on every machine and at every time.

/// The words of `line`, with a placeholder for each time, duration, pid, host and address.
pub(super) fn shape(line: &str) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").expect("the host name");
    let mut before = "";
    let mut words = Vec::new();
    for word in line.split_whitespace() {
        let bare = word.trim_end_matches([',', ';', ':', ')']);
        let is_number = bare.starts_with(|c: char| c.is_ascii_digit());
        let placeholder = if before.ends_with("pid") {
            "PID"
        } else if bare.contains('@') {
            "USER@HOST"
        } else if before == "at" && bare.contains([':', '/']) {
            "ADDRESS"
        } else if bare == "web1" || is_name_of(host.trim(), bare) {
            "HOST"
        } else if is_number && bare.contains(':') {
            "TIME"
        } else if is_number && bare.ends_with(['s', 'm', 'h']) {
            "DURATION"
        } else if is_timestamp(before) && word.starts_with('(') {
            "(ZONE"
        } else {
            bare
        };
        words.push(format!("{placeholder}{}", &word[bare.len()..]));
        before = word;
    }
    words.join(" ")
}

/// A table may cut a long host name short.
fn is_name_of(host: &str, word: &str) -> bool {
    word == host
        || host.split_once('.').is_some_and(|(short, _)| short == word)
        || word.split_once('…').is_some_and(|(start, _)| host.starts_with(start))
}

fn is_timestamp(word: &str) -> bool {
    word.starts_with("20") && word.contains('T')
}

#[test]
fn only_what_varies_is_hidden() {
    let line = "'a' is held by me@web2 (pid 7, sh) for 2.5s; 1st, exit 3, today 07:11";
    assert_eq!(
        shape(line),
        "'a' is held by USER@HOST (pid PID, sh) for DURATION; 1st, exit 3, today TIME"
    );
}
