# What .ci/run, .ci/full and .ci/measure share. Each of them defines its sections as functions, and
# passes them to main.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1

# Tests, tools and rigs are compiled like the released programs, so all share one compilation.
# Without debug information, compiling takes a fifth less time, and linking half.
export GOFLAGS="${GOFLAGS:-} -mod=readonly -trimpath -gcflags=petiole/...=-dwarf=false -ldflags=-w" CGO_ENABLED=0
unset GOOS GOARCH GOARM PETIOLE_FULL PETIOLE_IDLE
# Without PostgreSQL, the tests that need it fail instead of skipping.
export PETIOLE_REQUIRE_POSTGRES=1
# The compiler and the linters collect garbage less often. Programs under test keep the default.
export GOGC=400

work=$(mktemp -d)
export work
trap 'rm -rf "$work"' EXIT
wanted=("$@")

# main NAME:MINUTES... [-- NAME:MINUTES...]: runs the sections that the command line names, or else all
# before the --. It goes on after a failure, so that one run reports them all.
main() {
	local all="${*%:*}" name each
	local names=${all/ -- / } usual=${all% -- *}
	for name in "${wanted[@]}"; do
		if [[ " $names " != *" $name "* ]]; then
			echo "$0 has no section $name; it has: $names" >&2
			return 2
		fi
	done
	export -f $(compgen -A function)
	go version
	for each in "$@"; do
		if [[ " ${wanted[*]:-$usual} " == *" ${each%:*} "* ]]; then
			section "${each%:*}" "${each#*:}"
		fi
	done
	summary
}

# section NAME MINUTES: runs the function NAME. The limit only ends a section that hangs, with all its
# processes. It leaves room for two busy cores with an empty cache.
section() {
	local name=$1 limit=$2 began=$SECONDS rc=0 result=ok
	printf '\n==== %s ====\n' "$name"
	timeout --kill-after=10 "${limit}m" bash -c "set -euo pipefail; TIMEFORMAT='---- $name: processor time %0Us + %0Ss'
		time $name 2>&1 | tee \"\$work/$name.section\"" </dev/null 2>&1 &
	# The section has a process group of its own, which a terminal's Ctrl-C does not reach.
	trap "kill $!; wait; exit 130" INT TERM
	wait $! || rc=$?
	if ((rc == 124 || rc == 137)); then
		echo "FAILED: $name did not end within $limit minutes" | tee -a "$work/$name.section"
	fi
	((rc == 0)) || result="FAILED (exit $rc)"
	echo "---- $name: $result, $((SECONDS - began))s"
	echo "$name $((SECONDS - began))s $rc" >>"$work/results"
}

# summary repeats the cause of each failure, because readers of a long log see only its end.
summary() {
	local name took rc times='' failed=''
	while read -r name took rc; do
		times+=" $name $took"
		if ((rc)); then
			failed+=" $name"
			printf '\n==== why %s failed ====\n' "$name"
			{ grep -a -m 2 -A 7 -E '^(--- FAIL|panic:|FAILED:|WARNING: DATA RACE)' "$work/$name.section" ||
				tail -n 12 "$work/$name.section"; } | cut -c 1-240
		fi
	done <"$work/results"
	printf '\n==== %ss in all:%s ====\n' "$SECONDS" "$times"
	if [[ -n $failed ]]; then
		echo "FAILED:$failed"
		return 1
	fi
	echo "all sections passed"
}

# need PROGRAM...: installs Debian's packages for the programs that are missing.
need() {
	local -A from=(
		[gcc]='gcc libc6-dev' [mkfs.ext4]=e2fsprogs [mkfs.xfs]=xfsprogs [ip]=iproute2 [tinyproxy]=tinyproxy-bin
		[mosquitto_pub]=mosquitto-clients [initdb]=postgresql [qemu-system-x86_64]=qemu-system-x86 [qemu-arm]=qemu-user
		[/usr/lib/wine/wine64]=wine64 [x86_64-w64-mingw32-gcc]=gcc-mingw-w64-x86-64 [promtool]=prometheus
		[mariadbd]=mariadb-server
	)
	local program missing='' postgres
	postgres=$(printf ':%s' /usr/lib/postgresql/*/bin)
	for program in "$@"; do
		PATH+=$postgres command -v "$program" >/dev/null || missing+=" ${from[$program]:-$program}"
	done
	if [[ -n $missing ]]; then
		echo "installing$missing"
		apt-get update -qq
		DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends $missing >/dev/null
	fi
}

# need_guest installs what test/machines/guest needs.
need_guest() {
	need qemu-system-x86_64 mmdebstrap mkfs.ext4 ip
}

# modules prints the directory of each Go module.
modules() {
	git ls-files '*go.mod' | xargs -n 1 dirname | sort
}

# go_test ARGUMENTS: go test without cached results. It leaves out vet, which the gate runs on all code.
go_test() {
	go test -count=1 -vet=off -exec 'env -u GOGC' -timeout 30m "$@"
}

# unskipped DIRECTORY ARGUMENTS: go_test in a directory. It fails if a test skips, or if none runs.
unskipped() {
	(cd "$1" && go_test -v "${@:2}") 2>&1 | tee "$work/test.log" | sed -E '/^=== |^ *--- PASS/d' || return
	if grep -a -e '--- SKIP' "$work/test.log" || ! grep -aq -e '--- PASS' "$work/test.log"; then
		echo "FAILED: tests of $1 did not run; install what they name, and run this as root"
		return 1
	fi
}

# with_race PATTERN...: runs these packages' tests under the race detector, which takes up to seven times as long.
#
# A race shows when goroutines meet, so it leaves out what only repeats their meetings with other data:
# the full forms' further seeds and rows, and the tests that these variables name. The section "tests" runs all.
#
#   alone       packages that start no goroutines: codecs, pure cores, and the checks of the source
#   exhaustive  one goroutine tries every cut or damage of a file
#   idle        hours of simulated time in which only timers run
#   repeating   many histories of the same machines, which the package's other tests run too
with_race() {
	local -x PETIOLE_FULL=
	local alone='petiole|petiole/hub/cluster/meta|petiole/sync/(export|frame|inflight)'
	alone+='|petiole/internal/(base/(escape|subject/transform|varint)|nats/(access/(accounts|secret)|topic|wire)|config|fleet(/invite|/plan)?)'
	alone+='|petiole/internal/(mqtt/packet|jetstream/(api|command|cron|mqttsession|stream))'
	alone+='|petiole/storage/internal/(boltpages|crcspan|memtable)'
	local exhaustive='CutAtEveryOperation|FlippedBits.*|LengthsBeforeCommit|LengthsOfFreelist|KeysReclaimed|EraseKilled|CrashBetweenSlices'
	local idle='OwnErasuresLeaveNoHoles|DropsOutsideEveryExportAreNamed|IdleLinkStaysIdle|MachineWithoutPowerRaisesNothing'
	idle+='|NewSubscriptionsThatHaveMissedNothing'
	local repeating='HeadsChangeNoPeriods|GoneMeansNoFileHasIt|DeviceThatReturnsAfterItsCommands|JobsAcrossASwap|RawToKeepsItsBacklogThroughEdits'
	# By default the race detector sleeps for a second at the end of each package's tests.
	local -x GORACE=atexit_sleep_ms=0 CGO_ENABLED=1
	local run=(go_test -race -timeout 60m -gcflags=all=-dwarf=false -short -skip "^Test($exhaustive|$idle|$repeating)\$")
	local packages simulated real rc=0
	need gcc
	packages=$(go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' "$@" | grep -vxE "$alone|")
	# The timers of a synctest bubble share one context of the race detector, which crashes if two of them
	# fire at once (golang/go#78156). So these tests get one processor. It still finds unordered accesses.
	simulated=$(go list -test -f '{{.ImportPath}} {{join .Deps " "}} ' $packages |
		sed -n 's|^\([^ ]*\)\.test .* testing/synctest .*|\1|p' | sort -r) # the scenarios take longest
	real=$(comm -23 <(sort <<<"$packages") <(sort <<<"$simulated"))
	[[ -z $simulated ]] || "${run[@]}" -cpu 1 $simulated || rc=1
	[[ -z $real ]] || "${run[@]}" $real || rc=1
	return "$rc"
}

# rigs NAME...: runs the short form of these fault rigs, or groups of rigs.
rigs() {
	need mkfs.ext4 mkfs.xfs strace ip tinyproxy initdb mosquitto_pub
	env -u GOGC test/faults/short.sh "$@"
}
