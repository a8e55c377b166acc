# shellcheck shell=bash
# Runs sections side by side, cleans up after them, and reports what failed or could not run.

environment() {
    # In case RocksDB has to be compiled: its speed is not what is tested.
    if [[ -n ${CI:-} ]]; then local -x CXXFLAGS=-O1; fi
    . cluster/env
    temporary=$(mktemp -d)
    chmod 711 "$temporary"
    memory=$(memory_directory)
    trap clean EXIT
    export TMPDIR=$temporary
}

# Each node that a test starts writes and syncs 64 MiB. On one disk, tests then stall each other's syncs for longer than
# a lease or a call may take. Prints a new directory in memory, or else the one on disk.
memory_directory() {
    local directory=/dev/shm/${temporary##*/} free_kib
    free_kib=$(df --output=avail /dev/shm 2>/dev/null | tail -n 1) || true
    # Tests compile a library there, and PostgreSQL runs there as another user.
    if ((${free_kib:-0} < 6 << 20)) || grep -q ' /dev/shm .*noexec' /proc/mounts || ! mkdir -m 711 "$directory"; then
        echo "tests/run: /dev/shm lacks 6 GiB or is mounted with noexec, so tests may fail if the disk is slow" >&2
        directory=$temporary
    fi
    echo "$directory"
}

# What a test left behind when it was interrupted or failed: processes, known by our TMPDIR in their environment, and
# their directories. Then it prints the reports, so that they are the last lines.
clean() {
    local process report
    for process in /proc/[0-9]*; do
        if grep -qsF -e "TMPDIR=$temporary" -e "TMPDIR=$memory" "$process/environ"; then
            echo "tests/run: killing what a test left running: ${process#/proc/}" >&2
            kill -KILL "${process#/proc/}" || true
        fi
    done
    for report in "$temporary"/{not-run,failed}; do
        if [[ -f $report ]]; then echo && cat "$report"; fi
    done
    rm -rf "$temporary" "$memory"
}

skip() { # WHAT-AND-WHY: in continuous integration every test must run
    if [[ -n ${CI:-} ]]; then
        echo "tests/run: a test may not be skipped in CI: $1" >&2
        exit 1
    fi
    not_run "$1"
}

not_run() { # WHAT-AND-WHY: for the last lines of the run
    echo "Not run: $1" | tee -a "$temporary/not-run"
}

timed_section() {
    local TIMEFORMAT=$'\n'"-- $1: %0R s (CPU: %0U s user, %0S s system)"
    local section=$1
    printf '\n== %s\n' "$1"
    rm -rf "${reports:?}/$1"
    mkdir -p "$reports/$1"
    if [[ " ${in_memory[*]} " == *" $1 "* ]]; then export TMPDIR=$memory; fi
    time "section_$1"
}

# A test runner succeeds when a name selects nothing. Maven shows only a test's class, and the suite only its case.
check_selection() { # LOG
    local name shown
    for name in "${only[@]}"; do
        shown=${name%%#*}
        if [[ $name =~ ^(rust|python|java):[^:] ]]; then shown=${name#*:}; fi
        if [[ ! -f $name ]] && ! grep -qF -- "$shown" "$1"; then
            echo "tests/run: this section has no test '$name'" >&2
            return 1
        fi
    done
}

# The lines in which nextest, Maven, pytest, Node.js and the conformance suite announce a failed test.
failure_line='^ +(FAIL|SIG[A-Z]+) \[|<<< (FAILURE|ERROR)!$|^tests/.* (FAILED|ERROR)|^ *✖ |^FAILED '

# Reads a section's output. It passes on a failed test at once, and the latest line once a minute.
show_progress() { # SECTION
    local began=$SECONDS shown=$SECONDS part line='' latest=''
    while true; do
        if IFS= read -r -t 5 part; then
            line+=$part
            if [[ $line =~ $failure_line ]]; then echo "$1: $line"; fi
            latest=${line:-$latest} line=''
        elif (($? > 128)); then
            line+=$part
        else
            return 0
        fi
        if ((SECONDS - shown >= 60)); then
            shown=$SECONDS
            echo "$1 ($((SECONDS - began)) s): ${latest:0:140}"
        fi
    done
}

# Runs a section, and adds it to the report if it fails. It is a background job, because `set -e` would not apply to it
# inside a condition. Its output is shown as it comes, or with `later` when it has ended, and its progress until then.
run_section() { # SECTION [later]
    local log=$temporary/$1.log status=0
    if (($# > 1)); then
        touch "$log"
        timed_section "$1" >>"$log" 2>&1 &
        if ! timeout --foreground 45m tail --pid $! --sleep-interval 0.2 --lines +1 --follow "$log" | show_progress "$1"; then
            echo "tests/run: the section '$1' did not end within 45 minutes" >>"$log"
            kill $!
        fi
    else
        (timed_section "$1" 2>&1 | tee "$log") &
    fi
    wait $! || status=$?
    if (($# > 1)); then flock "$temporary" cat "$log"; fi
    if ((status != 0)) || ! check_selection "$log"; then
        flock "$temporary" tests/failures.py "$1" "$reports/$1" "$log" >>"$temporary/failed"
    fi
}

run_job() { # SECTION...
    local section
    for section; do
        if [[ $section == build ]]; then run_section build; else run_section "$section" later; fi
    done
}

run_phase() { # JOB...
    local job pids=() pid
    printf '\nRunning: %s\n' "$*"
    for job; do
        # shellcheck disable=SC2086 # a job is a list of words
        run_job $job &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid"; done
    report_failures
}

# Ends the run if a section has failed. `clean` prints the report.
report_failures() {
    if [[ -f $temporary/failed ]]; then exit 1; fi
}
