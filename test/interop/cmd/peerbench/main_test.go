package main

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestMedian(t *testing.T) {
	for _, tt := range []struct {
		in   []float64
		want float64
	}{{nil, 0}, {[]float64{3}, 3}, {[]float64{9, 1, 5}, 5}, {[]float64{4, 1, 2, 9}, 3}} {
		if got := median(tt.in); got != tt.want {
			t.Errorf("median(%v) = %v, want %v", tt.in, got, tt.want)
		}
	}
}

func TestTableRatio(t *testing.T) {
	m := func(v float64) []metric { return []metric{{"rate", "msg/s", "more", v}} }
	r := report{Count: 3, Samples: []sample{
		{"core", peerNATS, m(100)},
		{"core", peerPetiole, m(10)},
		{"core", peerPetiole, m(150)},
		{"core", peerNATS, m(400)},
		{"core", peerNATS, m(50)},
		{"core", peerPetiole, m(900)},
		{"lone", peerNATS, m(7)},
	}, Failures: []string{"js on petiole: refused"}}
	var b strings.Builder
	if err := r.table(&b); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"100      150   1.50", "7        -      -", "FAILED: js on petiole: refused"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("table lacks %q:\n%s", want, b.String())
		}
	}
}

func TestParseRejects(t *testing.T) {
	for _, args := range [][]string{{"-run", "("}, {"-count", "0"}, {"-peers", "other"}, {"-duration", "1h"}, {"-limit", "0s"}} {
		if _, err := parse(args); err == nil {
			t.Errorf("parse(%q) accepted", args)
		}
	}
}

// A missed target in a run with accounts counts as a failure only if the same target was met in the
// run without accounts.
func TestJudgeAccounts(t *testing.T) {
	one := func(rate, p99 float64) []metric {
		return []metric{{Name: "rate", Value: rate}, {Name: "p99", Value: p99}, {Name: metricCPU, Value: 1}}
	}
	const c = "js-sync-always"
	r := report{Samples: []sample{
		{c, peerNATS, one(1000, 100)},
		{c, peerPetiole, one(1250, 200)},
		{c + inAccounts, peerNATS, one(1000, 100)},
		{c + inAccounts, peerPetiole, one(900, 200)},
	}}
	only := func(name string) bool { return name == c }
	var b strings.Builder
	plain, with := r.in(""), r.in(inAccounts)
	missed, err := plain.judgeAll(&b, only)
	if err != nil || missed != 1 {
		t.Errorf("%d targets missed without accounts, %v, want 1:\n%s", missed, err, b.String())
	}
	with.excused = plain.missed
	b.Reset()
	missed, err = with.judgeAll(&b, only)
	if err != nil || missed != 1 || !strings.Contains(squeezed(b.String()), "rate at least 1.2 0.90 MISSED") {
		t.Errorf("%d targets missed with accounts, %v, want 1:\n%s", missed, err, b.String())
	}
}

// Every target must name an existing case and metric. Otherwise it would never be checked.
func TestTargetsNameCases(t *testing.T) {
	for _, tt := range targets() {
		if !slices.Contains(names(), tt.name) {
			t.Errorf("target of unknown case %q", tt.name)
		}
		if (tt.min > 0) == (tt.max > 0) {
			t.Errorf("%s %s: want a minimum or a maximum", tt.name, tt.metric)
		}
	}
}

// squeezed collapses whitespace.
func squeezed(s string) string { return strings.Join(strings.Fields(s), " ") }

func TestJudge(t *testing.T) {
	one := func(name string, v float64) []metric { return []metric{{Name: name, Value: v}} }
	r := report{Samples: []sample{
		{"js-sync-always", peerNATS, one("rate", 1000)},
		{"js-sync-always", peerPetiole, one("rate", 1250)},
		{"js-sync-always", peerNATS, one("p99", 100)},
		{"js-sync-always", peerPetiole, one("p99", 200)},
	}}
	var b strings.Builder
	missed, err := r.judge(&b, func(name string) bool { return name == "js-sync-always" })
	if err != nil {
		t.Fatal(err)
	}
	// The rate meets its target. The two misses are p99, which is too high, and CPU time, which was
	// not measured.
	if missed != 2 {
		t.Errorf("%d targets missed, want 2:\n%s", missed, b.String())
	}
	for _, want := range []string{"rate at least 1.2 1.25 met", "p99 at most 1.05 2.00 MISSED", "CPU at most 1.05 - NOT MEASURED"} {
		if !strings.Contains(squeezed(b.String()), want) {
			t.Errorf("verdicts lack %q:\n%s", want, b.String())
		}
	}
}

func TestPublishersTable(t *testing.T) {
	r := report{Samples: []sample{
		{casePublishers, peerNATS, []metric{{metricBare, "1/s", "more", 2000}, rate(ofPublishers("rate", 1), 500, time.Second)}},
		{casePublishers, peerPetiole, []metric{
			{metricBare, "1/s", "more", 2400},
			rate(ofPublishers("rate", 1), 1000, time.Second),
			{ofPublishers("syncs", 1), "1/s", "", 250},
			{ofPublishers("p99", 1), "us", "less", 77},
		}},
	}}
	var b strings.Builder
	if err := r.table(&b); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"same disk: 2200 a second", "1 500 1000 2.00 250 4.0 - - 77"} {
		if !strings.Contains(squeezed(b.String()), want) {
			t.Errorf("table lacks %q:\n%s", want, b.String())
		}
	}
}

// The limit for a publisher's longest wait is based on its wait while the other stream is idle, or
// is nats-server's wait if that is longer.
func TestJudgeWaits(t *testing.T) {
	waits := func(idle, other, own float64) []metric {
		return []metric{{Name: metricIdle, Value: idle}, {Name: metricOther, Value: other}, {Name: metricOwn, Value: own}}
	}
	r := report{Samples: []sample{
		{"wait-max-msgs", peerNATS, waits(1, 90, 5)},
		{"wait-max-msgs", peerPetiole, waits(10, 80, 211)},
	}}
	var b strings.Builder
	missed, err := r.judgeWaits(&b, func(name string) bool { return name == "wait-max-msgs" })
	if err != nil || missed != 1 {
		t.Errorf("%d limits exceeded, %v, want 1:\n%s", missed, err, b.String())
	}
	for _, want := range []string{"another stream 80 90 90 met", "the busy one 211 210 5 MISSED"} {
		if !strings.Contains(squeezed(b.String()), want) {
			t.Errorf("verdicts lack %q:\n%s", want, b.String())
		}
	}
}

func TestAStalledPeerDoesNotFlatterAReplay(t *testing.T) {
	for name, want := range map[string]float64{prefixReplay + "quic": 5, "js-mirror": 15} {
		var r report
		for peer, rates := range map[string][]float64{peerNATS: {20, 60, 20}, peerPetiole: {200, 300, 900}} {
			for _, v := range rates {
				r.Samples = append(r.Samples, sample{name, peer, []metric{{"rate", "msg/s", "more", v}}})
			}
		}
		if got, _ := r.medians()[key{name, "rate"}].ratio(); got != want {
			t.Errorf("%s: ratio %v, want %v", name, got, want)
		}
	}
}
