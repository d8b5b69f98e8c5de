#!/usr/bin/env bash
# Runs the short form of every fault rig. A rig that cannot run fails, and so does a rig that is
# missing here. Each group is a section of .ci/full or .ci/measure.
#
#   test/faults/short.sh                 all
#   test/faults/short.sh crash latency   only these rigs or groups
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1

bin=$(mktemp -d)
trap 'rm -rf "$bin"' EXIT
GOGC=400 go build -o "$bin/" ./cmd/edge ./cmd/hub || exit 1

declare -A known
started=$SECONDS wanted=("$@")

# build NAME ARGUMENTS: builds a program, unless it is there.
build() {
	[[ -e $bin/$1 ]] || GOGC=400 go build -o "$bin/$1" "${@:2}"
}

# rig NAME LIMIT ARGUMENTS: runs a rig of the current group, for LIMIT seconds at most.
rig() {
	local name=$1 limit=$2 t=$SECONDS rc=0
	shift 2
	known[$name]=1 known[$group]=1
	if ((${#wanted[@]})) && [[ " ${wanted[*]} " != *" $name "* && " ${wanted[*]} " != *" $group "* ]]; then
		return
	fi
	build "$name" "./test/faults/$name"
	[[ $* != *edge-small* ]] || build edge-small -tags small_budgets ./cmd/edge
	[[ $* != *hub-small* ]] || build hub-small -tags small_budgets ./cmd/hub
	echo "== $name $*"
	timeout --kill-after=10 "$limit" "$bin/$name" "$@" </dev/null 2>&1 | tee "$bin/$name.log" || rc=$?
	echo "== $name: exit $rc after $((SECONDS - t)) s"
	if ((rc)); then
		echo "FAILED: $name, exit $rc"$'\n'"$(grep -av '^time=' "$bin/$name.log" | tail -n 7)" >>"$bin/failed"
	fi
}

programs=(-edge "$bin/edge" -hub "$bin/hub")

group=faults
# The cluster mostly waits for elections, in a network namespace of its own. It runs beside the rigs
# that judge no times.
known[cluster]=1 # the background shell cannot set it
rig cluster 400 -seed 1 -faults 3 -streams 30 -rows 60000 -cases kill,powercut,damage,partition,failover,idle,backlog,gateways,copies "${programs[@]}" >"$bin/cluster.out" &
cluster=$!
rig crash 150 -kills 9 -edge "$bin/edge-small"
rig metamorph 150 -rounds 3 -ops 60 -seed 1 -edge "$bin/edge-small"
# Every class once. The same damages each time, as far as two runs write the same stores.
rig bitflip 150 -flips 30 -turns -seed 20 -edge "$bin/edge-small" -hub "$bin/hub"
rig rollback 150 -rounds 1 -rows 500 "${programs[@]}"
rig sinks 300 -rounds 1 -cases periods,refill,count,kills,hub,database,gaps,twins-kills,twins-hub,twins-database "${programs[@]}" # go test has the like of the others
rig everyday 400 "${programs[@]}"
rig deliver 400 -cases once "${programs[@]}"
wait "$cluster"
cat "$bin/cluster.out"

rig sites 600 -cases plant,offline,nodes,variable "${programs[@]}"
rig regions 400 -cases shops "${programs[@]}"
rig powercut 150 -cycles 6 "${programs[@]}"
rig powercut 150 -cycles 4 -fs xfs -edge "$bin/edge-small" -hub "$bin/hub" # checkpoints often
rig powercut 150 -cycles 6 -hub-too -edge "$bin/edge" -hub "$bin/hub-small"
rig cluster 300 -seed 1 -cases catchup "${programs[@]}"
rig syscalls 150 -most 16 -modes kill,torn,EIO -edge "$bin/edge"
rig syscalls 150 -most 6 -modes ENOSPC -only 'sync ' -edge "$bin/edge"
rig diskfull 150 -size 128 -hold 300ms -rounds 1 -edge "$bin/edge"
rig outage 240 -short -variants drain,blackhole "${programs[@]}"

group=upgrade rig upgrade 1800 -rows 300 "${programs[@]}" # builds the predecessor's programs
group=upgrade rig cluster 900 -seed 1 -cases mixed "${programs[@]}" # builds the predecessor's hub
group=mutants rig mutants 1800

# The rest needs an idle machine.
group=quiet rig idlefleet 300 -short "${programs[@]}"
group=lines rig badlines 240 -short "${programs[@]}"
group=scale rig scale 150 -case streams -streams 40 -minutes 0.02 "${programs[@]}" # the others take long
group=scale rig deliver 600 -cases backlog -backlog 400000 "${programs[@]}" # half of it fills the fixed buffers

group=moves # with NATS_SERVER, that program is measured too
rig regions 300 -cases pause -megabytes 10 -nats-server "${NATS_SERVER:-}" "${programs[@]}"
rig regions 1500 -cases pause -megabytes 1000 -nats-server "${NATS_SERVER:-}" "${programs[@]}"

group=tiers rig sites 900 -cases pause,replay -rounds 5 -nats-server "${NATS_SERVER:-}" "${programs[@]}"

group=large
rig largestreams 1500 -nats-server "${NATS_SERVER:-}" "${programs[@]}"
rig largestreams 1500 -cases stream -megabytes 10000 "${programs[@]}"

group=years
rig agedfleet 1500 -hub "$bin/hub"
rig agedfleet 1500 -cluster -hub "$bin/hub"
rig agedfleet 900 -cases growth -busy 4 -hub "$bin/hub"

group=latency
rig stall 150 -freeze 6s -rounds 3 -slow 2s -edge "$bin/edge"
rig badinput 150 -noise 1s -conns 300 "${programs[@]}"
rig outage 240 -short -variants reconnect,rtt "${programs[@]}"

for name in "${wanted[@]}"; do
	[[ -n ${known[$name]:-} ]] || echo "FAILED: there is no rig or group $name; see test/faults/short.sh" >>"$bin/failed"
done

known[wine]=1 known[rollout]=1 # .ci/full runs them by name

for dir in test/faults/*/; do
	name=$(basename "$dir")
	if [[ -e $dir/main.go && -z ${known[$name]:-} ]]; then
		echo "FAILED: $name is not run by test/faults/short.sh" >>"$bin/failed"
	fi
done
echo "fault rigs: $((SECONDS - started)) s"
if [[ -e $bin/failed ]]; then
	cat "$bin/failed"
	exit 1
fi
