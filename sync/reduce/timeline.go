package reduce

import (
	"encoding/binary"
	"slices"

	"petiole/internal/base/varint"
)

const (
	maxSpans       = 7  // of one timeline
	recentReadings = 3  // so many live readings keep a span each, because a batched one may still come between them
	maxWithheld    = 64 // bytes of a value that a timeline can send later

	maxEncodedMillis   = 7 // any time that Sparkplug's reader accepts
	maxEncodedSpan     = 1 + 2*maxEncodedMillis + 4
	maxEncodedTimeline = 4*maxEncodedMillis + maxVarint + 5 + maxWithheld + maxSpans*maxEncodedSpan
)

// timeline knows which readings of a Sparkplug metric the rule has had, so that it can tell a new one from an old one
// and from a repeat. Its times are milliseconds by the node's clock, and 0 if unknown.
//
// It cannot keep every time, so it merges readings into spans. It assumes that a node sends its live readings in
// order, and that its history skips no reading while it moves forward.
type timeline struct {
	spans         []span // in order
	first, latest int64  // of the readings that were present when they came
	cursor        int64  // of the last old or repeated reading since the birth
	offset        int64  // how far its last live value was behind the payload's time; -1 if not at all
	digest        uint16 // of the latest value

	// These serve a rule of changes; see [Reducer.sendMetric].
	last     *entry // spares a search for the value that was last sent; may be nil or removed
	shown    int64  // the latest time in a result, in nanoseconds
	withheld []byte // the latest value, if it was not sent; empty if it is too long
	unsent   bool   // the latest value was not sent
	outdated bool   // an old value may be the hub's last one
}

// span is a time from one reading to another, or a single reading.
type span struct {
	from, to    int64
	first, last uint16 // the digests of the values at its ends
	flags       spanFlags
}

// spanFlags are stored.
type spanFlags byte

const (
	sealed   spanFlags = 1 << iota // a birth has followed, so the node may repeat its readings
	porous                         // it covers time whose readings may be missing
	buffered                       // its readings were old when they came
	adjoins                        // no reading lies between the span before and this one
	nearby                         // the span before is earlier history of the same outage

	links = adjoins | nearby
)

// dated is a metric's reading, as its timeline needs it.
type dated struct {
	at         int64
	digest     uint16
	historical bool
	vague      bool // it is historical, and has only the time of its payload
}

// standing says how a reading relates to the earlier ones of its metric.
type standing byte

const (
	present      standing = iota // it is the latest
	restated                     // it is the latest once more
	belated                      // it is old, and has not come before
	likelyNew                    // it is old, and the timeline cannot tell whether it has come before
	likelyRepeat                 // likewise
	repeat
)

func (s standing) isOld() bool { return s >= belated }

func (s standing) isUnsure() bool { return s == likelyNew || s == likelyRepeat }

// begin takes the reading of a birth. If the node's clock has gone back, the known times say nothing about new readings.
func (l *timeline) begin(p dated) {
	if n := len(l.spans); n > 0 && p.at != 0 && p.at < l.spans[n-1].to {
		if from := l.spans[0].from; from < p.at {
			l.spans = append(l.spans[:0], span{from: from, to: p.at - 1, flags: porous})
		} else {
			l.spans = l.spans[:0]
		}
	}
	for i := range l.spans {
		l.spans[i].flags |= sealed
	}
	l.cursor = 0
	l.advance(p)
}

// rewind forgets the readings from a time on, to which the metric's clock has gone back.
func (l *timeline) rewind(to int64) {
	l.spans = slices.DeleteFunc(l.spans, func(s span) bool { return s.from >= to })
	if n := len(l.spans); n > 0 && l.spans[n-1].to >= to {
		l.spans[n-1].to = to - 1
		l.spans[n-1].flags |= porous
	}
}

// hasHad reports whether the timeline still knows this very reading.
func (l *timeline) hasHad(p dated) bool {
	return slices.ContainsFunc(l.spans, func(s span) bool { return s.endsWith(p) })
}

// endsWith reports whether p is the reading at either end.
func (s span) endsWith(p dated) bool {
	isFirst := p.at == s.from && p.digest == s.first
	return isFirst || (p.at == s.to && p.digest == s.last)
}

// take enters a reading of a data message.
func (l *timeline) take(p dated) standing {
	switch {
	case p.at == 0 && p.historical:
		return belated
	case p.at != 0 && p.at == l.latest && p.digest == l.digest && !p.historical:
		return restated
	case p.at == 0, !p.historical && p.at >= l.latest, !p.vague && l.latest != 0 && p.at > l.latest:
		l.advance(p)
		return present
	}
	i, s := l.find(p)
	if s == belated {
		l.insert(i, p)
	} else if i > 0 && p.at == l.spans[i].from && l.cursor == l.spans[i-1].to {
		l.spans[i].flags = l.spans[i].flags&^links | adjoins
	}
	l.cursor = p.at
	return s
}

// advance makes p the latest reading.
func (l *timeline) advance(p dated) {
	l.latest, l.digest = p.at, p.digest
	if p.at == 0 {
		return
	}
	if l.first == 0 || p.at < l.first {
		l.first = p.at
	}
	n, next := len(l.spans), span{p.at, p.at, p.digest, p.digest, 0}
	if n > 0 && p.at <= l.spans[n-1].to {
		if p.at == l.spans[n-1].to {
			l.spans[n-1].last = p.digest
		}
		return
	}
	if n > 0 && l.spans[n-1].flags&sealed == 0 {
		next.flags = adjoins
	}
	l.spans = append(l.spans, next)
	if i := n - recentReadings; i > 0 && l.continues(i) {
		l.merge(i)
	}
	l.trim(len(l.spans) - 1)
}

// find judges an old reading. It returns the index of the first span that does not end before it.
func (l *timeline) find(p dated) (int, standing) {
	i := slices.IndexFunc(l.spans, func(s span) bool { return s.to >= p.at })
	if i < 0 {
		return len(l.spans), belated
	}
	switch s := l.spans[i]; {
	case p.at < s.from:
		return i, belated
	case s.endsWith(p):
		return i, repeat
	case s.flags&porous != 0:
		return i, likelyNew
	case p.at == s.to && s.flags&sealed == 0, s.from == s.to: // another value in the same millisecond
		return i, belated
	case s.flags&sealed != 0:
		return i, repeat
	case p.historical, s.flags&buffered != 0:
		return i, likelyRepeat
	}
	return i, likelyNew
}

// insert enters an old reading at the place that find has returned.
func (l *timeline) insert(i int, p dated) {
	if i < len(l.spans) && p.at == l.spans[i].to {
		l.spans[i].last = p.digest
		return
	}
	s := span{p.at, p.at, p.digest, p.digest, buffered}
	if i > 0 && l.cursor == l.spans[i-1].to {
		s.flags |= adjoins
	}
	if i < len(l.spans) {
		next := &l.spans[i].flags
		*next &^= links
		if *next&(buffered|sealed) == buffered {
			*next |= nearby
		}
	}
	l.spans = slices.Insert(l.spans, i, s)
	l.trim(i)
}

// continues reports whether span i can join the one before without a loss of certainty.
func (l *timeline) continues(i int) bool {
	flags := l.spans[i].flags
	return flags&adjoins != 0 && (flags^l.spans[i-1].flags)&(sealed|porous) == 0
}

// trim merges two spans if there are too many. It spares the gaps around span newest, where the next reading belongs.
func (l *timeline) trim(newest int) {
	if len(l.spans) <= maxSpans {
		return
	}
	best, bestRank := 0, -1
	for i := 1; i < len(l.spans); i++ {
		var rank int
		switch {
		case i == newest, i == newest+1:
			continue
		case l.continues(i):
			rank = 2
		case l.spans[i].flags&nearby != 0:
			rank = 1
		}
		if rank > bestRank {
			best, bestRank = i, rank
		}
	}
	l.merge(best)
}

// merge joins span i to the one before.
func (l *timeline) merge(i int) {
	s, next := &l.spans[i-1], l.spans[i]
	if next.flags&(adjoins|porous) != adjoins {
		s.flags |= porous
	}
	s.flags &^= ^next.flags & (sealed | buffered)
	s.to, s.last = next.to, next.last
	l.spans = slices.Delete(l.spans, i, i+1)
}

// distance returns how far a time is from the nearest other reading.
func (l *timeline) distance(at int64) (least int64) {
	for _, s := range l.spans {
		for _, end := range [...]int64{s.from, s.to} {
			if d := max(end-at, at-end); d > 0 && (least == 0 || d < least) {
				least = d
			}
		}
	}
	return least
}

// The flags of a stored timeline. They share a byte with the number of spans.
const storedUnsent, storedOutdated = 1 << 6, 1 << 7

func (l *timeline) encode(b []byte) []byte {
	head := byte(len(l.spans))
	if l.unsent {
		head |= storedUnsent
	}
	if l.outdated {
		head |= storedOutdated
	}
	b = binary.BigEndian.AppendUint16(append(b, head), l.digest)
	b = binary.AppendVarint(binary.AppendVarint(binary.AppendVarint(b, l.first), l.latest-l.first), l.cursor)
	b = binary.AppendVarint(b, l.shown)
	b = append(append(b, byte(len(l.withheld))), l.withheld...)
	at := l.first
	for _, s := range l.spans {
		b = binary.AppendUvarint(binary.AppendVarint(append(b, byte(s.flags)), s.from-at), uint64(s.to-s.from))
		b, at = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(b, s.first), s.last), s.to
	}
	return b
}

func (l *timeline) decode(in *varint.Reader) {
	digest := func() uint16 { return uint16(in.Byte())<<8 | uint16(in.Byte()) }
	head := in.Byte()
	l.unsent, l.outdated, l.digest = head&storedUnsent != 0, head&storedOutdated != 0, digest()
	l.first = in.Int()
	l.latest, l.cursor, l.shown = l.first+in.Int(), in.Int(), in.Int()
	l.withheld = slices.Clone(in.Take(uint64(min(in.Byte(), maxWithheld))))
	at := l.first
	l.spans = make([]span, min(head&^(storedUnsent|storedOutdated), maxSpans), maxSpans+1)
	for i := range l.spans {
		s := &l.spans[i]
		s.flags, s.from = spanFlags(in.Byte()), at+in.Int()
		s.to, s.first, s.last = s.from+int64(in.Uint()), digest(), digest()
		at = s.to
	}
}
