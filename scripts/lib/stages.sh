# shellcheck shell=bash
# Runs the stages of scripts/test and reports on them. Sourced, not run.

logs=.build/logs
failed_stages=() stage_logs=()
passed=0 failed=0
is_resuming=0

duration() { printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); }

# count_tests LOG: prints how many tests passed and failed, from the output of Swift Testing and pytest.
count_tests() {
    awk '
        / Test run with [0-9]+ test/ { next }
        /(✔|━) Test .* passed after / { passed++ }
        /✘ Test .* failed after / { failed++ }
        /^=+ .* in [0-9.]+s.* =+$/ {
            for (i = 2; i <= NF; i++) {
                if ($i ~ /^passed/) passed += $(i - 1)
                if ($i ~ /^(failed|error)/) failed += $(i - 1)
            }
        }
        END { print passed + 0, failed + 0 }' "$1"
}

# show_failures LOG: prints the log without progress lines and passing tests.
show_failures() {
    if grep -aq '^✘' "$1" && ! grep -aq 'Fatal error\|Program crashed\|Sanitizer' "$1"; then
        # Swift Testing: each issue with the lines that explain it.
        awk '/^(◇|✔|➜)/ { shown = 0 } /^✘/ { shown = 1 } shown' "$1"
    else
        grep -avE '^(◇|✔|\[[0-9]+/[0-9]+\] |\[gw[0-9]+\] .* PASSED |Tests/[^ ]+::|[0-9.]+s [a-z]+ |$)' "$1" || true
    fi | tail -n 2000
    echo "The complete output is in $1"
}

# progress LOG: prints how far a build or a test run has come.
progress() {
    awk '
        /^\[[0-9]+\/[0-9]+\] / { shown = "step " substr($1, 2, length($1) - 2) }
        match($0, /\[ *[0-9]+%\]/) { shown = substr($0, RSTART + 1, RLENGTH - 3) + 0 " %" }
        /(✔|━|✘) Test .* (passed|failed) after / && !/ Test run with / { shown = "tests: " (++tests) }
        END { print shown }' "$1"
}

# show_progress NAME LOG: rewrites the stage's line every second, until it is killed or the script has ended.
show_progress() {
    local started=$SECONDS
    while sleep 1 && kill -0 $$ 2>/dev/null; do
        printf '\r\033[K%-24s%6s  %s' "$1" "$(duration $((SECONDS - started)))" "$(progress "$2")"
    done
}

# stage NAME COMMAND...: runs the command with its output in a log file, and prints one line unless it fails.
stage() {
    local name=$1 log=$logs/${1// /-}.log started=$SECONDS result=ok good bad ticker=
    shift
    mkdir -p "$logs"
    stage_logs+=("$log")
    printf '%-24s' "$name"
    rm -f "$log.passed"
    if [ -t 1 ] && [ "${TERM:-dumb}" != dumb ]; then
        show_progress "$name" "$log" &
        ticker=$!
    fi
    "$@" >"$log" 2>&1 || result=FAILED
    if [ -n "$ticker" ]; then
        kill "$ticker" 2>/dev/null || true
        wait "$ticker" 2>/dev/null || true
        printf '\r\033[K%-24s' "$name"
    fi
    read -r good bad < <(count_tests "$log")
    passed=$((passed + good)) failed=$((failed + bad))
    printf '%6s  %s' "$(duration $((SECONDS - started)))" "$result"
    if [ $((good + bad)) -gt 0 ]; then echo " ($((good + bad)) tests)"; else echo; fi
    if [ $result = ok ]; then
        grep -aE '^(SKIPPED|WARNING) ' "$log" || true
    else
        failed_stages+=("$name")
        show_failures "$log"
    fi
}

# fingerprint EXPRESSION...: prints a hash of the toolchain's version, the variables that control tests, and the source
# files that match a `find` expression.
fingerprint() {
    {
        swift --version 2>&1
        env | grep -E '^(DUNLIN_|PYTEST_ADDOPTS=|CI=)' | sort || true
        find . \( -name .git -o -name '.build*' -o -name '.*_cache' -o -name __pycache__ -o -name .swiftpm \) -prune -o \
            -type f ! -name Package.resolved ! -name '*.log' ! -name nohup.out \( "$@" \) -exec sha256sum {} + | sort
    } | sha256sum
}

# resumable FINGERPRINT NAME COMMAND...: a stage that a resumed run skips if it last passed with the same fingerprint,
# command and dependency versions.
resumable() {
    local log=$logs/${2// /-}.log failures=${#failed_stages[@]} key good
    key=$(printf '%s\n' "$@" "$(grep -s '"revision"' Package.resolved)" | sha256sum)
    if [ "$is_resuming" = 1 ] && [ -f "$log" ] && [ "$(cat "$log.passed" 2>/dev/null)" = "$key" ]; then
        read -r good _ < <(count_tests "$log")
        passed=$((passed + good))
        stage_logs+=("$log")
        printf '%-24s%6s  passed earlier\n' "$2" -
        return
    fi
    stage "${@:2}"
    [ ${#failed_stages[@]} -gt "$failures" ] || echo "$key" >"$log.passed"
}

# check_warnings LOG: fails in CI if the log has warnings about Dunlin's own files, and otherwise only reports them. A
# toolchain that is newer than the sources can have new warnings, which a user cannot be expected to fix.
check_warnings() {
    local warnings
    warnings=$(sed 's/\x1b\[[0-9;]*m//g' "$1" | awk -v root="$PWD/" '
        index($0, root) == 1 { $0 = substr($0, length(root) + 1) }
        /^(Package\.swift|Sources\/|Tests\/|Examples\/).*: warning:/ && !seen[$0]++ { print "WARNING " $0 }')
    [ -n "$warnings" ] || return 0
    head -n 20 <<<"$warnings"
    echo "WARNING CI treats these as errors. All of them are in $1."
    [ -z "${CI:-}" ]
}

# durations LOG...: prints the seconds taken by each Swift suite and each Python test file, longest first.
durations() {
    awk '
        /(✔|✘) Suite .* after [0-9.]+ seconds/ {
            name = seconds = $0
            sub(/^.* Suite /, "", name); sub(/ (passed|failed) after .*/, "", name); sub(/^.* after /, "", seconds)
            total[name] += seconds
        }
        /^[0-9.]+s (setup|call|teardown) / { sub(/::.*/, "", $3); total[$3] += $1 }
        END { for (name in total) printf "%7.1f  %s\n", total[name], name }' "$@" | sort -rn
}

stop_if_failed() {
    [ ${#failed_stages[@]} -eq 0 ] || fail "failed stages:$(printf " '%s'" "${failed_stages[@]}")"
}

summarize() {
    durations "${stage_logs[@]}" >"$logs/durations.txt"
    printf '%-24s%6s  logs are in %s\n' total "$(duration $SECONDS)" "$logs"
    echo "$passed passed, $failed failed"
    stop_if_failed
    [ $passed -gt 0 ] || fail "no test matched. Check the filter; long tests run only with --full."
}
