package transfer

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/accounts"
	"petiole/sync/export"
)

// Export is a local stream whose messages go to the hub, or the subjects of those that do.
type Export struct {
	Account  string        // whose messages they are; empty: of the account that every program has
	Stream   string        // local stream; empty: the one that has Subjects
	Subjects []string      // see export.Choice
	To       string        // stream at the hub (default: the same name), of the login's account there
	Keep     time.Duration // how long a message stays after its delivery
	Outbox   bool          // see export.Choice
	// OnFull is what limits do to messages that the hub does not have yet; empty: Reject where a
	// stream is made for Subjects, otherwise DropOldest.
	OnFull export.OnFull
	// Prefix goes before the subjects of messages at the hub, and with Origin they get headers
	// that tell where they are from.
	Prefix string
	Origin bool
}

// String names the export as its owner has chosen it.
func (x *Export) String() string { return chosen(x.Account, x.Stream, x.Subjects) }

func chosen(account, stream string, subjects []string) string {
	return accounts.Label(account, cmp.Or(strings.Join(subjects, " "), stream))
}

// Choice returns the export as one by subject; false if it names a stream.
func (x *Export) Choice() (export.Choice, bool) {
	return export.Choice{Account: x.Account, Subjects: x.Subjects, To: x.To, Keep: x.Keep, Outbox: x.Outbox, OnFull: x.OnFull}, len(x.Subjects) > 0
}

// same reports whether both take the same to the same place.
func (x *Export) same(y *Export) bool {
	return x.Account == y.Account && x.Stream == y.Stream && x.To == y.To && slices.Equal(x.Subjects, y.Subjects)
}

// find returns the stream that the export is of now; false if there is none.
func (x *exporter) find() (src export.Source, ok bool, err error) {
	if c, chosen := x.conf.Choice(); chosen {
		finder, can := x.sender.opts.Sources.(export.Finder)
		if !can {
			return nil, false, fmt.Errorf("nothing here finds the stream of %v", c.Subjects)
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
	src, ok = x.sender.opts.Sources.Stream(x.conf.Account, name)
	return src, ok, nil
}

// unchecked implements [export.Choice.Unchecked]: each connection offers such a stream once.
func (x *exporter) unchecked(uid [16]byte) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.checked != nil && !x.checked[uid]
}

// begin returns the state of an export that never ran on a stream. An export that has taken over
// from another one starts after the messages that the other has delivered.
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

// take notes where the messages of the export are.
func (x *exporter) take(found *export.Found) {
	x.mu.Lock()
	news := !slices.Equal(x.found.Overlaps, found.Overlaps)
	x.found = *found
	x.mu.Unlock()
	if news && len(found.Overlaps) > 0 {
		x.sender.log.Warn(overlap(found.Overlaps, found.Stream), "subjects", x.conf.String(), "to", x.conf.To)
	}
}

// overlap says what is wrong if streams have some of the subjects; made is the stream that the
// export has all the same, if any.
func overlap(streams []string, made string) string {
	what := "the export waits"
	if made != "" {
		what = "the export goes on with the subjects it had"
	}
	return fmt.Sprintf("%s: stream %s has some of its subjects and not all; export that by its name and take its subjects out here, or have one stream take all",
		what, strings.Join(streams, ", "))
}

// stream returns the name of the local stream; empty if that is not known yet.
func (x *exporter) stream() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return cmp.Or(x.conf.Stream, x.found.Stream)
}

// leaves reports whether the export goes on with another stream when the hub has what this one holds.
func (x *exporter) leaves() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.found.Leaves
}

// only returns the subjects that are exported, if the stream may have others; otherwise nil.
func (x *exporter) only() []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.found.Only
}
