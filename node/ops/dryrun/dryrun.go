// Package dryrun shows what an export's rule would send, for `export try`. It runs the same reducer
// as an export, on a stream's messages, on recorded ones, or on the rows of a CSV file.
package dryrun

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"math"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/sources"
	"petiole/internal/fleet/sparkplug"
	"petiole/sync/reduce"
)

// Command is the admin command that tries a rule on a stream. It takes a [Request], and returns a [Report].
const Command = "export-try"

// maxShown bounds the bytes of the results in a report, because a running edge may have to hold them.
const maxShown = 8 << 20

// Request names a rule and the messages to try it on.
type Request struct {
	Rule    string `json:"rule"`
	Account string `json:"account,omitempty"`
	Stream  string `json:"stream"`
	Filter  string `json:"filter,omitempty"`
	Show    uint   `json:"show"` // how many results to return
}

// Report is the outcome of a dry run.
type Report struct {
	Rule      string    `json:"rule"`
	Readings  Volume    `json:"readings"`
	Results   Volume    `json:"results"`
	Ledger    Ledger    `json:"ledger"`
	Undefined Undefined `json:"undefined,omitzero"`
	SHA256    string    `json:"sha256"` // of all results, each as a line "SUBJECT PAYLOAD"
	First     []Result  `json:"first_results"`
	Notes     []string  `json:"notes,omitempty"`
}

// Undefined counts the readings of Sparkplug whose birth is missing. A later birth may have other aliases.
type Undefined struct {
	Msgs uint64    `json:"msgs"`
	Last time.Time `json:"last"` // the latest arrival
}

// String says what the results lack.
func (u Undefined) String() string {
	return fmt.Sprintf("the results are incomplete: the Sparkplug birth is missing for %d of the readings, and a rebirth cannot bring it back; "+
		"use only the changes and windows that begin at %s or later", u.Msgs, u.Last.Add(time.Second).Format(time.RFC3339))
}

// Volume counts messages, and the bytes of their subjects, headers and payloads.
type Volume struct {
	Msgs  uint64 `json:"msgs"`
	Bytes uint64 `json:"bytes"`
}

func (v *Volume) add(subject string, header, data []byte) {
	v.Msgs++
	v.Bytes += uint64(len(subject) + len(header) + len(data))
}

// Ledger says what became of the readings; see [reduce.Counts].
type Ledger struct {
	Summarised uint64 `json:"summarised"`
	Sent       uint64 `json:"sent"`
	Unchanged  uint64 `json:"unchanged"`
	Skipped    uint64 `json:"skipped"`
	Unreadable uint64 `json:"unreadable"`
	Late       uint64 `json:"late"`
	Partial    uint64 `json:"partial"`
}

// Result is a message that the rule would send.
type Result struct {
	Subject string `json:"subject"`
	Data    string `json:"data"`
}

// Saving compares the results with the readings, such as "87.5 % fewer messages and 12.0 % more bytes".
func (r *Report) Saving() string {
	compare := func(before, after uint64) string {
		word := "fewer"
		if after > before {
			word = "more"
		}
		permille := (max(before, after) - min(before, after)) * 1000 / max(1, before) // rounds down, so 100 % means all
		return fmt.Sprintf("%d.%d %% %s", permille/10, permille%10, word)
	}
	return compare(r.Readings.Msgs, r.Results.Msgs) + " messages and " + compare(r.Readings.Bytes, r.Results.Bytes) + " bytes"
}

// Run is a dry run in progress.
type Run struct {
	reducer *reduce.Reducer
	sources *sources.Table
	doubts  reduce.Doubts
	report  Report
	digest  hash.Hash
	show    uint
	objects bool // a payload looked like a JSON object
}

// New starts a dry run that keeps the first show results.
func New(r *rule.Rule, show uint) *Run {
	run := &Run{reducer: reduce.New(r), sources: sources.New(plan.Each{}, r), report: Report{Rule: r.String(), First: []Result{}}, digest: sha256.New(), show: show}
	run.reducer.Watch(run.sources.Add)
	return run
}

// UseCertificates lets the rule look up the births of Sparkplug that precede the messages.
func (r *Run) UseCertificates(c reduce.Certificates) { r.reducer.UseCertificates(c) }

// SetSelection is [reduce.Reducer.SetSelection].
func (r *Run) SetSelection(s subject.Set) { r.reducer.SetSelection(s) }

// Add takes a stream's message, which arrives at its timestamp.
func (r *Run) Add(m reduce.Reading) { r.add(m, "sequence", m.Seq) }

// add takes a reading. A note would name its place by unit and number.
func (r *Run) add(m reduce.Reading, unit string, number uint64) {
	before := r.reducer.Counts().Unreadable
	m.Arrival = m.Time
	r.closeDue(m.Arrival)
	r.reducer.Add(m)
	switch c, u := r.reducer.Counts(), &r.report.Undefined; {
	case c.Unreadable == before:
	case c.LastUnreadable.Reason == sparkplug.ErrUndefined.Error():
		u.Msgs++
		if at := time.Unix(0, m.Arrival).UTC(); at.After(u.Last) {
			u.Last = at
		}
	case before == u.Msgs:
		r.note("the first unreadable reading is at %s %d: %s", unit, number, c.LastUnreadable.Reason)
		if c.LastUnreadable.Reason == rule.NoFields {
			r.note("%s", rule.PartialUpdates)
		}
	}
	r.report.Readings.add(m.Subject, m.Header, m.Data)
	r.objects = r.objects || bytes.HasPrefix(m.Data, []byte("{"))
	r.collectMany()
}

// closeDue lets the clock run. Held values may give millions of summaries meanwhile.
func (r *Run) closeDue(now int64) {
	for r.reducer.CloseDue(now) {
		r.collectMany()
	}
}

// collectMany collects the results once they take much memory.
func (r *Run) collectMany() {
	if size := r.reducer.Size(); size >= 1<<20 && r.reducer.Results() > 0 || size >= 32<<20 { // replaced births give no result
		r.collect()
	}
}

func (r *Run) note(format string, args ...any) {
	r.report.Notes = append(r.report.Notes, fmt.Sprintf(format, args...))
}

func (r *Run) collect() {
	b := r.reducer.Take()
	r.doubts.Add(b.Doubts)
	for _, m := range b.Results {
		if uint(len(r.report.First)) < r.show && r.report.Results.Bytes < maxShown {
			r.report.First = append(r.report.First, Result{m.Subject, string(m.Data)})
		}
		r.report.Results.add(m.Subject, m.Header, m.Data)
		fmt.Fprintf(r.digest, "%s %s\n", m.Subject, m.Data)
	}
}

// Finish closes the open windows as time would, and returns the report.
func (r *Run) Finish() *Report {
	r.closeDue(math.MaxInt64)
	r.collect()
	c, applied := r.reducer.Counts(), r.reducer.Rule()
	r.report.Ledger = Ledger{c.Summarised, c.Sent, c.Unchanged, c.Skipped, c.Unreadable, c.Late, c.Partial}
	r.report.SHA256 = hex.EncodeToString(r.digest.Sum(nil))
	if u := r.report.Undefined; u.Msgs > 0 {
		r.note("%s", u)
	}
	if fields := r.reducer.Unmatched(); fields != "" {
		r.note("readings lack a usable value in %s", fields)
	}
	r.noteSources()
	if tags := r.reducer.UnseenTags(); len(tags) > 0 {
		r.note("no message has the tags %q, which the deadband names; check their spelling", tags)
	}
	if c.Untracked > 0 {
		r.note("there are more than %d subjects or keys, so %d readings were sent without a comparison; divide them among several rules", reduce.MaxKeys, c.Untracked)
	}
	if r.objects && applied.Fields == nil && !applied.Read.HasTags() && !applied.Deadband.IsZero() {
		r.note("the deadband does not apply to whole JSON objects; name their numbers with fields=")
	}
	if c.Partial > 0 {
		r.note("more than %d windows were open at once, so some closed early; group by fewer subjects or keys", reduce.MaxKeys)
	}
	if uint64(len(r.report.First)) < min(uint64(r.show), r.report.Results.Msgs) {
		r.note("only the first %d MiB of results are shown", maxShown>>20)
	}
	return &r.report
}

// noteSources says what a running edge would report about single machines.
func (r *Run) noteSources() {
	if s := r.sources.Summary(); s != nil && s.Unusable.Count > 0 {
		r.note("the source %q has stopped sending a usable value in %q (%d of %d sources)", s.Unusable.Names[0], s.Unusable.Field, s.Unusable.Count, s.Known)
	} else if s != nil && s.Absent.Never {
		r.note("the source %q never has a usable value in %q, which other sources have", s.Absent.Names[0], s.Absent.Field)
	}
	if d := r.doubts.Odd; d.Summaries > 0 {
		r.note("a counter of %q has made a step that may be false; see \"doubtful\" in its summary", d.Source)
	}
}

// needsNumbers reports whether a rule does more with values than to compare their bytes.
func needsNumbers(r *rule.Rule) bool { return r.Every > 0 || !r.Deadband.IsZero() }

// needsArrivals reports whether a rule's results depend on when messages arrive.
func needsArrivals(r *rule.Rule) bool { return r.Every > 0 || r.Heartbeat > 0 || r.Read.HasTags() }
