package sparkplug

import (
	"bytes"
	"errors"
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

// Tag is one value of a metric. It shares the memory of the payload and of the birth.
type Tag struct {
	Name       []byte
	Value      []byte // text, or the JSON of a number or a boolean; nil for null
	IsText     bool
	Time       int64 // in Unix nanoseconds; 0 if it has none
	Historical bool
}

// Read returns the tags of a birth's or a data message's payload. It may return tags beside an error.
func (b *Birth) Read(payload []byte) ([]Tag, error) {
	r := reader{birth: b}
	if r.read(payload, scope{Tag: Tag{Time: timeOr(r.header(payload), 0)}}); r.err != nil {
		return nil, r.err
	}
	return r.tags, r.flaw
}

func timeOr(millis uint64, fallback int64) int64 {
	if millis < year1991 || millis >= year2200 {
		return fallback
	}
	return int64(millis) * 1e6
}

type reader struct {
	decoder
	birth *Birth
	tags  []Tag
	flaw  error
}

// scope is what a payload or a template passes on to its metrics.
type scope struct {
	Tag
	depth int
}

func (r *reader) read(metrics []byte, outer scope) {
	r.eachMetric(metrics, func(m metric) {
		def, found := r.birth.find(&m, outer.Name)
		if m.transient || def.dataType == typeIgnored {
			return
		}
		if !found || def.dataType == 0 {
			r.flaw = ErrUndefined
		}
		tag := Tag{Name: def.name, Time: timeOr(m.millis, outer.Time), Historical: m.historical || outer.Historical}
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

func (r *reader) add(tag Tag, m *metric, t dataType) {
	switch {
	case m.null:
	case m.value.key == metricString:
		tag.Value, tag.IsText = m.value.bytes, true
	default:
		tag.Value = t.format(m.value)
	}
	r.tags = append(r.tags, tag)
}

func (r *reader) addNullMembers(template Tag) {
	prefix := fullName(template.Name, nil)
	for rest, _ := r.birth.from(prefix); len(rest) > 0 && bytes.HasPrefix(rest[0].name, prefix) && r.count(); rest = rest[1:] {
		if template.Name = rest[0].name; rest[0].dataType.isScalar() {
			r.tags = append(r.tags, template)
		}
	}
}
