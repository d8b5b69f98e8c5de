package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
)

// metric is one measured value from one repetition of a benchmark case.
type metric struct {
	Name   string  `json:"name"`
	Unit   string  `json:"unit"`
	Better string  `json:"better"` // which direction is better: "more" or "less", or "" if neither is
	Value  float64 `json:"value"`
}

// Names of metrics that every case has.
const (
	metricCPU  = "server CPU"
	metricRSS  = "server RSS"
	metricAnon = "of that anonymous"
)

type sample struct {
	Case    string   `json:"case"`
	Peer    string   `json:"peer"`
	Metrics []metric `json:"metrics"`
}

type report struct {
	Go              string   `json:"go"`
	CPUs            int      `json:"cpus"`
	Count           int      `json:"count"`
	Seconds         float64  `json:"seconds"`
	CSV             bool     `json:"csv"` // the rows came from -csv
	FdatasyncMicros float64  `json:"fdatasync_us_p50"`
	Samples         []sample `json:"samples"`
	Failures        []string `json:"failures,omitempty"`

	// missed holds the metrics that have missed their target. excused holds those for which a miss
	// does not count as a failure.
	missed, excused map[key]bool
}

// inAccounts is appended to the name of a case that was measured with accounts.
const inAccounts = " (accounts)"

// in returns a report of only those cases whose names end in suffix, with the suffix removed from
// their names.
func (r *report) in(suffix string) *report {
	part := &report{CSV: r.CSV}
	for _, s := range r.Samples {
		name, with := strings.CutSuffix(s.Case, inAccounts)
		if with == (suffix == inAccounts) {
			part.Samples = append(part.Samples, sample{name, s.Peer, s.Metrics})
		}
	}
	return part
}

// miss records that the metric k has missed its target. It returns the text to print, and the
// number of failures to add: 1, or 0 if the miss is excused.
func (r *report) miss(k key) (verdict string, counts int) {
	if r.excused[k] {
		return "missed without accounts, too", 0
	}
	if r.missed == nil {
		r.missed = make(map[key]bool)
	}
	r.missed[k] = true
	return "MISSED", 1
}

// key identifies one metric of one benchmark case.
type key struct{ name, metric string }

// figures holds the values of one metric from all repetitions, for both servers.
type figures struct {
	metric
	peers map[string][]float64
	// stalls says that some runs of nats-server stall, as in a replay. Its best run then counts.
	stalls bool
}

// of returns one server's figure. It must have samples.
func (f *figures) of(peer string) float64 {
	if f.stalls && peer == peerNATS {
		return slices.Max(f.peers[peer])
	}
	return median(f.peers[peer])
}

// ratio returns Petiole's figure divided by nats-server's, or by mosquitto's if that is better. ok is
// false unless both were measured.
func (f *figures) ratio() (ratio float64, ok bool) {
	if f == nil {
		return 0, false
	}
	has := func(peer string) bool { return len(f.peers[peer]) > 0 }
	other := peerNATS
	if has(peerMosquitto) && (!has(peerNATS) || (f.of(peerMosquitto) > f.of(peerNATS)) == (f.Better == "more")) {
		other = peerMosquitto
	}
	if !has(other) || !has(peerPetiole) || f.of(other) == 0 {
		return 0, false
	}
	return f.of(peerPetiole) / f.of(other), true
}

// cell formats one server's figure for the table.
func (f *figures) cell(peer string) string {
	if f == nil || len(f.peers[peer]) == 0 {
		return "-"
	}
	return figure(f.of(peer))
}

// medians groups the measured values by case and metric, so that their medians can be computed.
func (r *report) medians() map[key]*figures {
	out := map[key]*figures{}
	for _, s := range r.Samples {
		for _, m := range s.Metrics {
			k := key{s.Case, m.Name}
			if out[k] == nil {
				out[k] = &figures{m, map[string][]float64{}, strings.HasPrefix(s.Case, prefixReplay) && m.Better == "more"}
			}
			out[k].peers[s.Peer] = append(out[k].peers[s.Peer], m.Value)
		}
	}
	return out
}

func (r *report) write(jsonPath string, stdout io.Writer) error {
	if jsonPath != "" {
		b, err := json.MarshalIndent(r, "", "  ")
		if err != nil {
			return err
		}
		b = append(b, '\n')
		if jsonPath == "-" {
			_, err = stdout.Write(b)
			return err
		}
		if err := os.WriteFile(jsonPath, b, 0o644); err != nil {
			return fmt.Errorf("write -json: %w", err)
		}
	}
	return r.table(stdout)
}

// table prints the medians, one line for each case and metric. The case js-publishers gets a
// separate table.
func (r *report) table(w io.Writer) error {
	fmt.Fprintf(w, "%s, %d CPUs, median of %d, %.3g s of load each; one write of 512 bytes with fdatasync here: p50 %.0f us\n",
		r.Go, r.CPUs, r.Count, r.Seconds, r.FdatasyncMicros)
	medians := r.medians()
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(tw, "case\tmetric\tunit\tbetter\tnats-server\tpetiole\tratio\t")
	var done []key
	for _, s := range r.Samples {
		for _, m := range s.Metrics {
			k := key{s.Case, m.Name}
			if slices.Contains(done, k) || s.Case == casePublishers && m.Name != metricRSS {
				continue
			}
			done = append(done, k)
			f := medians[k]
			ratio := "-"
			if v, ok := f.ratio(); ok {
				ratio = fmt.Sprintf("%.2f", v)
			}
			others := f.cell(peerNATS)
			if len(f.peers[peerMosquitto]) > 0 {
				others += ", mosquitto " + f.cell(peerMosquitto)
			}
			fmt.Fprintf(tw, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t\n", k.name, k.metric, f.Unit, f.Better, others, f.cell(peerPetiole), ratio)
		}
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	if err := publishersTable(w, medians); err != nil {
		return err
	}
	for _, f := range r.Failures {
		fmt.Fprintln(w, "FAILED:", f)
	}
	return nil
}

func figure(v float64) string {
	if v >= 1000 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}

func summary(ms []metric) string {
	var b strings.Builder
	for _, m := range ms {
		fmt.Fprintf(&b, "%s %s %s  ", m.Name, figure(m.Value), m.Unit)
	}
	return strings.TrimSpace(b.String())
}

func median(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(v))
	if n := len(s); n%2 == 0 {
		return (s[n/2-1] + s[n/2]) / 2
	}
	return s[len(s)/2]
}
