package sparkplug

import (
	"bytes"
	"errors"
	"slices"
)

const (
	// MaxMetrics is the most metrics of one message, with the members of its templates.
	MaxMetrics = 10_000
	// MaxDepth is the most templates around a metric.
	MaxDepth = 8
	// MaxName is the most bytes of a whole name. A longer name may be cut, so the caller must not use its tag.
	MaxName = 256

	// A timestamp outside these years comes from a clock that is not set, or is not in milliseconds.
	year1991, year2200 = 662_688_000_000, 7_258_118_400_000
)

// Why a message is unreadable. The first three leave it no tag.
var (
	ErrMalformed  = errors.New("it is not a payload of Sparkplug B")
	ErrCompressed = errors.New("it is compressed; turn off the Sparkplug node's compression")
	ErrTooMany    = errors.New("it has more than 10,000 metrics")
	ErrTooDeep    = errors.New("its templates are nested more than 8 levels deep")
	ErrUndefined  = errors.New("no known birth defines one of its metrics; request a rebirth of its Sparkplug node")
)

// Tag is one value of a metric. It shares the memory of the payload, of the birth and of the [Reader].
type Tag struct {
	Name       []byte
	Value      []byte // text, or the JSON of a number or a boolean; nil for null
	Index      int    // among the birth's metrics; -1 if the birth lacks it
	Time       int64  // in Unix nanoseconds; 0 if it has none
	OwnTime    bool   // the time is not just that of the payload
	IsText     bool
	Historical bool
}

// Reader reads the values of payloads. Each call reuses the memory of the previous one's tags.
type Reader struct {
	Good []int32 // the good qualities; nil: those from 192 to 255

	decoder
	birth   *Birth
	time    int64
	tags    []Tag
	numbers []byte
	flaw    error
}

// Read returns the tags of a birth's or a data message's payload. It may return tags beside an error.
func (r *Reader) Read(b *Birth, payload []byte) ([]Tag, error) {
	*r = Reader{Good: r.Good, good: r.Good, birth: b, tags: r.tags[:0], numbers: r.numbers[:0]}
	r.time = timeOr(r.header(payload), 0)
	r.read(payload, scope{Time: r.time})
	if r.err != nil {
		clear(r.tags)
		return nil, r.err
	}
	return r.tags, r.flaw
}

// Time is [TimeOf] for the last payload.
func (r *Reader) Time() int64 { return r.time }

// TimeOf returns a payload's timestamp in Unix nanoseconds, or 0.
func TimeOf(payload []byte) int64 { return timeOr(new(decoder).header(payload), 0) }

// Seq counts the messages of a node and its devices together.
type Seq struct {
	Number byte
	Valid  bool // the payload has one
}

// Seq is [SeqOf] for the last payload.
func (r *Reader) Seq() Seq { return r.seq }

// SeqOf returns a payload's seq.
func SeqOf(payload []byte) Seq {
	var d decoder
	d.header(payload)
	return d.seq
}

func timeOr(millis uint64, fallback int64) int64 {
	if millis < year1991 || millis >= year2200 {
		return fallback
	}
	return int64(millis) * 1e6
}

// scope is what a payload or a template passes on to its metrics.
type scope struct {
	Tag
	depth int
}

func (r *Reader) read(metrics []byte, outer scope) {
	r.eachMetric(metrics, func(m metric) {
		def, index := r.birth.find(&m, outer.Name)
		if m.transient || def.dataType == typeIgnored {
			return
		}
		if index < 0 || def.dataType == 0 {
			r.flaw = ErrUndefined
		}
		tag := Tag{Name: def.name, Index: index, Time: outer.Time, OwnTime: outer.OwnTime, Historical: m.historical || outer.Historical}
		if own := timeOr(m.millis, 0); own != 0 {
			tag.Time, tag.OwnTime = own, true
		}
		switch {
		case def.dataType.isScalar():
			r.add(tag, &m, def.dataType)
		case def.dataType != typeTemplate:
		case m.null:
			r.addNullMembers(tag)
		case outer.depth == MaxDepth:
			r.flaw = ErrTooDeep
		case m.value.key == metricTemplate:
			r.read(m.value.bytes, scope{tag, outer.depth + 1})
		}
	})
}

func (r *Reader) add(tag Tag, m *metric, t dataType) {
	switch {
	case m.null:
	case m.value.key == metricString:
		tag.Value, tag.IsText = m.value.bytes, true
	default:
		if start, more := len(r.numbers), t.format(r.numbers, m.value); more != nil {
			r.numbers, tag.Value = more, slices.Clip(more[start:])
		}
	}
	r.tags = append(r.tags, tag)
}

func (r *Reader) addNullMembers(template Tag) {
	prefix := fullName(template.Name, nil)
	for rest, _ := r.birth.from(prefix); len(rest) > 0 && bytes.HasPrefix(rest[0].name, prefix) && r.count(); rest = rest[1:] {
		if rest[0].dataType.isScalar() {
			template.Name, template.Index = rest[0].name, r.birth.IndexOf(rest[0].name)
			r.tags = append(r.tags, template)
		}
	}
}
