# The summary of scripts/test. The variable log_file names the output of cargo test. Each line of the input has a skipped
# test, a tab and the reason, sorted by the reason.
BEGIN {
    FS = "\t"
    # Of a long list, the first few tests show what kind of test is meant.
    most_shown = 3
    # The summary must fit into the end of a truncated CI log.
    most_lines_per_failure = 12
    longest_line = 500
    while ((getline line < log_file) > 0) {
        split(line, word, " ")
        collect_assertion(line, word)
        if (line == "failures:") {
            listed = 0
        } else if (line ~ /^    /) {
            names[++listed] = substr(line, 5)
        } else if (line ~ /^test result: /) {
            ran += word[4] + word[6]
            # The harness lists the failed tests just before its result.
            for (i = 1; i <= word[6]; i++) add_failure(names[i])
        } else if (line ~ /^running the test program /) {
            ran++
            is_program[word[5]] = 1
        } else if (line ~ /^error: test failed, to rerun pass `--test /) {
            sub(/`$/, "", word[8])
            if (word[8] in is_program) add_failure(word[8])
        }
    }
}

# Keeps the panics of each test, and the violations of each test program, without backtraces. `source` is the test or
# program whose output this is. With --nocapture there is none, so the thread's name identifies the test.
function collect_assertion(line, word) {
    if (line ~ /^(---- |test |note: |error: |stack backtrace:|failures:|running )/) panicking = ""
    if (line ~ /^---- .* stdout ----$/) {
        source = word[2]
    } else if (line ~ /^running the test program /) {
        source = word[5]
    } else if (line ~ /^running [0-9]+ tests?$/) {
        source = ""
    } else if (line ~ /^(thread .* )?panicked at /) {
        panicking = source != "" ? source : substr(word[2], 2, length(word[2]) - 2)
        keep(panicking, substr(line, index(line, "panicked at ")))
    } else if (line ~ /^ *(BROKEN \(|VIOLATION |NEVER REACHED|EXCUSED TOO OFTEN)/) {
        keep(source, line)
    } else if (panicking != "" && line != "") {
        keep(panicking, line)
    }
}

function keep(test, line) {
    if (++line_count[test] > most_lines_per_failure) return
    if (length(line) > longest_line) line = substr(line, 1, longest_line) "..."
    assertion[test] = assertion[test] "        " line "\n"
}

function print_failure(test) {
    printf "    %s\n%s", test, assertion[test]
    if (line_count[test] > most_lines_per_failure) print "        ..."
}

function add_failure(test) {
    failures[++failed] = test
    has_failed[test] = 1
}

!($1 in has_failed) {
    if (!($1 in is_skipped)) skipped++
    is_skipped[$1] = 1
    if (!($2 in count)) reasons[++reason_count] = $2
    if (++count[$2] <= most_shown || $2 ~ /too slow/) {
        shown[$2] = shown[$2] "    " $1 "\n"
    } else {
        left_out[$2]++
    }
}

END {
    if (skipped) printf "\n== skipped tests (all of them are in %s)\n", ENVIRON["REDLOCK_SKIPPED"]
    for (i = 1; i <= reason_count; i++) {
        reason = reasons[i]
        printf "%d because %s\n%s", count[reason], reason, shown[reason]
        if (reason in left_out) printf "    and %d more\n", left_out[reason]
    }
    if (failed) print "\n== failed tests"
    for (i = 1; i <= failed; i++) print_failure(failures[i])
    printf "\n%d passed, %d failed, %d skipped\n", ran - failed - skipped, failed, skipped
}
