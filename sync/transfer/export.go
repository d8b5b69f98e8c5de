package transfer

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/export"
)

// Export selects the messages that go to the hub, by local stream or by subjects.
type Export struct {
	Account  string   // account of the messages; empty: the global account
	Stream   string   // local stream; empty for an export by subject
	Subjects []string // see export.SubjectExport
	Except   []string
	To       string      // stream in the login's account at the hub (default: the same name)
	Expect   plan.Expect // only reported
	plan.ExportSettings
	// An export with Reduce ends at the edge's reducer. Results marks the export of that reducer's
	// derived stream. See [Export.Split].
	Results bool
	// Unreduced marks the export that sends a rule's readings to its RawTo.
	Unreduced bool
	Audience  string // see export.Rule
	Edited    int64  // likewise
}

// String returns the export's configured subjects or stream.
func (x *Export) String() string { return exportLabel(x.Account, x.Stream, x.Subjects) }

func exportLabel(account, stream string, subjects []string) string {
	return accounts.Label(account, cmp.Or(strings.Join(subjects, " "), stream))
}

// BySubject converts x to a subject export. The result is false if x names a stream.
func (x *Export) BySubject() (export.SubjectExport, bool) {
	return export.SubjectExport{Account: x.Account, Stream: x.Stream, Subjects: x.Subjects, Except: x.Except, To: x.To, ExportSettings: x.ExportSettings, Results: x.Results, Unreduced: x.Unreduced}, len(x.Subjects) > 0
}

func (x *Export) set() subject.Set { return subject.Captured(x.Subjects, x.Except) }

// same reports whether both exports have the same source and destination.
func (x *Export) same(y *Export) bool {
	return x.Account == y.Account && x.Stream == y.Stream && x.To == y.To && slices.Equal(x.Subjects, y.Subjects)
}

// find returns the export's current stream, or false if there is none.
func (x *exporter) find() (src export.Source, ok bool, err error) {
	if c, chosen := x.conf.BySubject(); chosen {
		finder, can := x.sender.opts.Sources.(export.Finder)
		if !can {
			return nil, false, fmt.Errorf("these sources cannot find a stream by its subjects %v", c.Subjects)
		}
		c.Unchecked = x.unchecked
		found, err := finder.Find(&c)
		if err != nil {
			return nil, false, err
		}
		if found.Stream != "" && slices.ContainsFunc(x.sender.exports, func(o *exporter) bool {
			return o.conf.same(&Export{Account: c.Account, Stream: found.Stream, To: c.To})
		}) {
			return nil, false, fmt.Errorf("stream %s has %v, and is exported to %s by its name already: keep one of the two exports", found.Stream, c.Subjects, c.To)
		}
		x.take(&found)
	}
	name := x.stream()
	if name == "" {
		return nil, false, nil
	}
	if replicas, is := x.sender.opts.Sources.(export.Replicas); is {
		if err := replicas.Check(x.conf.Account, name); err != nil {
			return nil, false, err
		}
	}
	src, ok = x.sender.opts.Sources.Stream(x.conf.Account, name)
	if export.IsImport(src) {
		return nil, false, fmt.Errorf("stream %s is an import, whose messages the hub already has: remove the export", name)
	}
	if x.conf.Stream != "" && export.HasReadings(src) {
		return nil, false, fmt.Errorf("stream %s has the readings of a rule, which stay at the edge: remove the export", name)
	}
	if err := x.checkReadings(src); err != nil {
		return nil, false, err
	}
	if x.conf.Results {
		err = export.CheckResults(x.sender.opts.Sources, src, x.conf.To)
	}
	return src, ok, err
}

// checkReadings refuses a rule on a stream that may get the same readings again under new sequences. src may be nil.
func (x *exporter) checkReadings(src export.Source) error {
	switch {
	case x.conf.Reduce == "":
	case export.HasOrigins(src):
		return fmt.Errorf("stream %s is a mirror or has sources, so a rule would count its readings twice after a restore: set the rule where they are published", x.stream())
	case x.sender.opts.Site && export.FilledByEdges(src):
		return fmt.Errorf("edges fill stream %s, so a rule would count their readings twice after a restore: move the rule to the exports of those edges", x.stream())
	}
	return nil
}

// unchecked implements [export.SubjectExport.Unchecked]. It makes the edge offer each stream that
// it created earlier for this export once per connection, in case the hub has lost some of its
// messages.
func (x *exporter) unchecked(uid [16]byte) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.checked != nil && !x.checked[uid]
}

// begin returns the initial state for a stream that the export has never sent. If the export has
// taken over from another one, it starts after the messages that the other one has already sent to
// the hub.
func (x *exporter) begin(src export.Source) export.State {
	have := src.DurableState()
	if h, ok := src.(export.Holder); ok {
		for _, hold := range h.Holds() {
			if hold.To == x.conf.To {
				have.First = max(have.First, min(hold.Through, have.Last)+1)
			}
		}
	}
	return export.Begin(src.UID(), have)
}

// take records which stream holds the export's messages, and logs streams that newly overlap its
// subjects.
func (x *exporter) take(found *export.Location) {
	x.mu.Lock()
	news := !slices.Equal(x.found.Overlaps, found.Overlaps)
	x.found = *found
	x.mu.Unlock()
	if news && len(found.Overlaps) > 0 {
		x.sender.log.Warn("a stream overlaps an export", "subjects", x.conf.String(), "to", x.conf.To, "reason", x.conf.overlap(found.Overlaps, found.Stream))
	}
}

// overlap returns the error text for streams that store only a part of the exported subjects. made
// names the stream that the edge has already created for the export, if any.
func (x *Export) overlap(streams []string, made string) string {
	what := "the export waits"
	if made != "" {
		what = "the export continues with its previous subjects"
	}
	if x.set().Yields() {
		return fmt.Sprintf("%s: stream %s has some of its subjects; give that stream's subjects an export of their own, or leave them out with `except`", what, strings.Join(streams, ", "))
	}
	return fmt.Sprintf("%s: stream %s covers only part of its subjects; export that stream by name and remove its subjects from this export, or let one stream cover them all",
		what, strings.Join(streams, ", "))
}

// stream returns the name of the local stream; empty if that is not known yet.
func (x *exporter) stream() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return cmp.Or(x.conf.Stream, x.found.Stream)
}

// repairing reports whether the export's stream is offline.
func (x *exporter) repairing() bool {
	r, repairs := x.sender.opts.Sources.(export.Repairer)
	return repairs && r.Repairing(x.conf.Account, x.stream())
}

// deleted reports whether a stream that was not found cannot return. An export by subject cannot tell.
func (x *exporter) deleted() bool { return x.conf.Stream != "" && !x.repairing() }

// draining reports whether the export moves to another stream once the hub has this one's messages.
func (x *exporter) draining() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.found.Draining
}

// overlapped reports whether a stream that the export cannot read has some of its subjects.
func (x *exporter) overlapped() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.found.Overlaps) > 0
}

// only returns the subjects that are exported, if the stream may have others; otherwise nil.
func (x *exporter) only() []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.found.Only
}
