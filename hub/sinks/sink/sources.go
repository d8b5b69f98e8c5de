package sink

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	feeds "petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
)

// maxSources bounds a position, because the hub's clients can forge the header of a source.
const maxSources = 4096

// sourcePositions says how far the sink has read the origin of each source. The keys are
// "NAME FILTERS DESTINATIONS", as in the header Nats-Stream-Source.
//
// A source copies messages again if its origin is restored or recreated, or its filter changes. The
// sink's own stream has no new epoch then, so only these marks show it.
type sourcePositions map[string]sourcePosition

type sourcePosition struct {
	Seq     uint64        `json:"seq,omitzero"`     // the origin's sequence of the last message
	Current bool          `json:"current,omitzero"` // the sink has not gone back since it read that message
	Origin  originHistory `json:"origin,omitzero"`
}

// originHistory names the history of an origin that a source follows. It is zero if unknown.
type originHistory struct {
	Identity string `json:"identity"`
	Restore  uint64 `json:"restore,omitzero"` // the ID of its latest restore
	Shared   uint64 `json:"shared,omitzero"`  // its last sequence at that restore
}

// historyOf takes what a stream has recorded for a source. sameStore says that the origin is certain to be
// in the stream's own store. A restore of that takes both back together.
func historyOf(identity string, branch []command.Epoch, sameStore bool) originHistory {
	h := originHistory{Identity: identity}
	for _, e := range feeds.Restores(branch) {
		if !sameStore || e.ID&feeds.StoreRestore == 0 {
			h.Restore, h.Shared = e.ID, e.Last
		}
	}
	return h
}

// recopy says that a source has gone back from a sequence of its origin.
type recopy struct {
	key  string
	from uint64
	to   sourcePosition
}

// recopy records that the source's messages may come again, and lowers its mark.
func (b *Batch) recopy(r *recopy, now time.Time) {
	p := &b.Position
	p.State.Sources = p.State.Sources.clone()
	p.State.Sources[r.key] = r.to
	name, _, _ := strings.Cut(r.key, " ")
	b.Report(Event{
		Time:  now,
		Kind:  Recopy,
		First: 1,
		Last:  p.Sequence,
		Text: fmt.Sprintf(
			"source %s went back from sequence %d to %d, because it was added or edited, or its stream was restored or recreated; "+
				"what came from edges gets no second row; %s; %s", name, r.from, r.to.Seq, canReturn(time.Time{}, now), canRepeat),
	})
}

// clone never returns nil.
func (marks sourcePositions) clone() sourcePositions {
	c := make(sourcePositions, len(marks))
	maps.Copy(c, marks)
	return c
}

// rewound returns the marks for a stream that has gone back together with its sources. The sequences
// stay, because they still show that an edited source repeats messages.
func (marks sourcePositions) rewound() sourcePositions {
	c := make(sourcePositions, len(marks))
	for key, mark := range marks {
		c[key] = sourcePosition{Seq: mark.Seq}
	}
	return c
}

// follow records the history of a source's origin, unless that lacks messages that the sink has read.
// Sequences alone cannot show that: other subjects may refill the origin before a filtered source copies its next message.
func (marks sourcePositions) follow(key string, h originHistory) *recopy {
	mark := marks[key]
	switch was := mark.Origin; {
	case h.Identity == "":
		return nil
	case was.Identity != "" && was.Identity != h.Identity:
		return &recopy{key, mark.Seq, sourcePosition{Current: true, Origin: h}}
	case was.Identity != "" && was.Restore != h.Restore && h.Restore != 0 && h.Shared < mark.Seq:
		return &recopy{key, mark.Seq, sourcePosition{h.Shared, true, h}}
	}
	mark.Origin = h
	marks[key] = mark
	return nil
}

// advance records a message of a stream with these sources, unless its source has gone back.
func (marks sourcePositions) advance(header []byte, sources []*api.StreamSource) *recopy {
	name, key, seq := parseSource(header)
	mark, known := marks[key]
	if !mark.Current {
		named := func(s *api.StreamSource) bool { return strings.HasPrefix(sourceKey(s), name+" ") }
		if !known && (seq == 0 || len(marks) >= maxSources || !slices.ContainsFunc(sources, named)) {
			return nil
		}
		mark.Seq = marks.byOthers(key, sources)
	}
	if seq <= mark.Seq {
		return &recopy{key, mark.Seq, sourcePosition{seq - 1, true, mark.Origin}}
	}
	marks[key] = sourcePosition{seq, true, mark.Origin}
	return nil
}

// byOthers returns how far a source's origin was read through other sources: those that the stream no
// longer has, and those whose filters overlap with its own.
func (marks sourcePositions) byOthers(key string, sources []*api.StreamSource) (last uint64) {
	name, filters := splitKey(key)
	for other, mark := range marks {
		otherName, otherFilters := splitKey(other)
		if other == key || otherName != name {
			continue
		}
		if subject.AnyOverlap(filters, otherFilters) || !slices.ContainsFunc(sources, func(s *api.StreamSource) bool { return sourceKey(s) == other }) {
			last = max(last, mark.Seq)
		}
	}
	return last
}

func splitKey(key string) (name string, filters []string) {
	name, rest, _ := strings.Cut(key, " ")
	list, _, _ := strings.Cut(rest, " ")
	return name, strings.Split(list, "\f")
}

func sourceKey(s *api.StreamSource) string {
	name, filters, destinations := s.Identity()
	return text([]byte(name + " " + filters + " " + destinations))
}

// parseSource returns zero values unless a source has copied the message. A source adds its header
// last. If others follow, it comes from an earlier stream, such as an edge's.
func parseSource(header []byte) (name, key string, seq uint64) {
	var lastKey, value []byte
	for k, v := range wire.Headers(header) {
		lastKey, value = k, v
	}
	if string(lastKey) != stream.HeaderStreamSource {
		return "", "", 0
	}
	from := parseCopied(text(value))
	return from.name, from.key, from.seq
}

// copied is the value of a header Nats-Stream-Source.
type copied struct {
	name, key string // see [sourcePositions]
	seq       uint64 // in the origin
	subject   string // in the origin
	identity  string // of the origin; empty if unknown
}

// parseCopied returns the zero value for a malformed header.
func parseCopied(value string) copied {
	if value == "" {
		return copied{}
	}
	fields := strings.SplitN(value, " ", 5)
	if len(fields) < 5 {
		return copied{}
	}
	seq, err := strconv.ParseUint(fields[1], 10, 64)
	if err != nil || seq == 0 {
		return copied{}
	}
	c := copied{name: fields[0], key: fields[0] + " " + fields[2] + " " + fields[3], seq: seq}
	c.subject, c.identity, _ = strings.Cut(fields[4], " ")
	return c
}
