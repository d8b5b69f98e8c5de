package main

import (
	"fmt"
	"io"
	"text/tabwriter"
)

// slack is the tolerated ratio for a metric that should equal nats-server's. The medians of one and
// the same program vary that much between runs.
const slack = 1.05

// target bounds the ratio of Petiole's median to nats-server's.
type target struct {
	name, metric string  // the case, and one of its metrics
	min, max     float64 // lower or upper bound of the ratio; only one of them is set
}

// targets returns the ratios that -check requires. Petiole syncs to disk before every
// acknowledgement, whereas nats-server does so only in the cases whose names end in "always". The
// case js-async-always has no target, because its ratio depends mainly on the disk's sync time.
func targets() []target {
	ts := []target{
		{name: "js-sync-always", metric: "rate", min: 1.2},
		{name: "js-sync-always", metric: "p99", max: slack},
		{name: "js-async-default", metric: metricCPU, max: 0.5}, // the rate mostly measures the client
		{name: "js-consume", metric: "rate", min: 1.1},
		{name: "js-mirror", metric: "rate", min: 2},
		{name: "js-backup", metric: "rate", min: 1},
		{name: "js-restore", metric: "rate", min: 1},
		{name: "r3-async-default", metric: "rate", min: 1},
		{name: "r3-sync-always", metric: "rate", min: 1.7},
		{name: "js-disk", metric: "disk", max: 1.3},
		{name: caseCompressed, metric: "disk", max: 1},
		{name: "core-1x1-8KiB", metric: "rate", min: 1},
		{name: "core-1x10", metric: "rate", min: 1.1},
		{name: "core-request", metric: "p99", max: slack},
		{name: prefixReplay + "quic", metric: "rate", min: 10},
		{name: prefixReplay + "quic-rows", metric: "rate", min: 10},
		{name: prefixReplay + "tcp-rows", metric: "rate", min: 10},
		{name: caseDrain, metric: metricHubCPU, max: 0.2}, // the rate also measures the edges
		{name: caseBridge, metric: "rate", min: 2},
		{name: prefixReplay + "tcp", metric: "rate", min: 10},
		{name: "link-request", metric: "p50", max: 1.3},
		{name: "link-request-tcp", metric: "p50", max: slack},
		{name: prefixTrickle + "10-qos1-always", metric: metricEdgeCPU, max: 1},
		{name: prefixTrickle + "10-qos1-linger-always", metric: metricEdgeCPU, max: 0.6},
		{name: caseEdges, metric: metricAnon, max: 0.5},
	}
	for _, c := range append(mqttBenches(), webSocketBenches()...) {
		ts = append(ts, target{name: c.name, metric: "rate", min: 1.5})
	}
	for _, c := range rateBenches() {
		ts = append(ts, target{name: c.name, metric: "rate", min: 2})
	}
	for _, c := range delayBenches() {
		ts = append(ts, target{name: c.name, metric: "p50", max: 0.5})
	}
	for _, c := range []string{"js-sync-always", "js-consume"} {
		ts = append(ts, target{name: c, metric: metricCPU, max: slack})
	}
	for _, c := range []string{"core-pubonly", "core-1x1", "core-4x4"} {
		ts = append(ts, target{name: c, metric: "rate", min: 1.5}, target{name: c, metric: metricCPU, max: 0.65})
	}
	for _, c := range []string{"core-1x1-8KiB", "core-1x10"} { // a looser target, because the kernel does most of the work in these cases
		ts = append(ts, target{name: c, metric: metricCPU, max: 0.95})
	}
	for _, c := range []string{"route-128B", "route-16KiB", "gateway-128B", "gateway-16KiB"} {
		ts = append(ts, target{name: c, metric: "rate", min: 1})
	}
	for _, c := range liveBenches() {
		t := target{name: c.name, metric: "rate", min: 1}
		if c.tcp {
			t.min = 1.2
		}
		ts = append(ts, t)
	}
	for _, c := range []string{"nats.go-pubonly", "nats.go-1x1", "nats.go-1x1-8KiB", "nats.go-4x4", "nats.go-1x10"} {
		ts = append(ts, target{name: c, metric: "rate", min: 1 / slack}, target{name: c, metric: metricCPU, max: slack})
	}
	// Compare only anonymous memory. The rest of the resident set is mapped files, mostly program
	// code, which the kernel can drop.
	for _, c := range []string{"start", "core-4x4", "core-1x10", "core-request"} {
		ts = append(ts, target{name: c, metric: metricAnon, max: slack})
	}
	ts = append(ts,
		target{name: "start", metric: "ready after", max: 1.5},
		target{name: "core-request", metric: "p50", max: slack},
		target{name: "core-request", metric: "rate", min: 1 / slack},
		target{name: "core-request", metric: metricCPU, max: slack},
		target{name: "core-subs", metric: "memory each", max: 0.8},
		target{name: caseSubjects, metric: "rate", min: 1 / slack},
		target{name: "expire-never", metric: "rate", min: 1 / slack},
		target{name: "expire-large", metric: "rate", min: 1 / slack})
	return ts
}

func (t target) want() string {
	if t.min > 0 {
		return fmt.Sprintf("at least %.3g", t.min)
	}
	return fmt.Sprintf("at most %.3g", t.max)
}

// met reports whether a ratio meets the target.
func (t target) met(ratio float64) bool {
	if t.min > 0 {
		return ratio >= t.min
	}
	return ratio <= t.max
}

// judgeAll prints and checks the ratio targets, the limits of the "wait-*" cases, and the absolute
// goals. It returns how many were missed.
func (r *report) judgeAll(w io.Writer, ran func(name string) bool) (missed int, err error) {
	if missed, err = r.judge(w, ran); err != nil {
		return 0, err
	}
	waits, err := r.judgeWaits(w, ran)
	if err != nil {
		return 0, err
	}
	grown, err := r.judgeGoals(w, ran)
	return missed + waits + grown, err
}

// judge prints the targets of the cases that ran, and returns how many were missed. A target whose
// metric could not be measured counts as missed.
func (r *report) judge(w io.Writer, ran func(name string) bool) (missed int, err error) {
	medians := r.medians()
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "case\tmetric\ttarget (petiole / nats-server)\tratio\t")
	for _, t := range targets() {
		if !ran(t.name) {
			continue
		}
		m, ok := medians[key{t.name, t.metric}]
		ratio, known := m.ratio()
		verdict, figure := "met", fmt.Sprintf("%.2f", ratio)
		if !ok || !known {
			verdict, figure = "NOT MEASURED", "-"
			missed++
		} else if !t.met(ratio) {
			counts := 0
			verdict, counts = r.miss(key{t.name, t.metric})
			missed += counts
		}
		fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\n", t.name, t.metric, t.want(), figure, verdict)
	}
	return missed, tw.Flush()
}
