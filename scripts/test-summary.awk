# The summary of scripts/test. The variable log_file names the output of cargo test. Each line of the input has a skipped
# test, a tab and the reason, sorted by the reason.
BEGIN {
    FS = "\t"
    # Of a long list, the first few tests show what kind of test is meant.
    most_shown = 3
    while ((getline line < log_file) > 0) {
        split(line, word, " ")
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
    for (i = 1; i <= failed; i++) print "    " failures[i]
    printf "\n%d passed, %d failed, %d skipped\n", ran - failed - skipped, failed, skipped
}
