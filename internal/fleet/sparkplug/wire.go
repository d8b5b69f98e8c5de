package sparkplug

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// The wire types of Protocol Buffers.
const wireVarint, wireFixed64, wireBytes, wireFixed32 = 0, 1, 2, 5

// The keys of the schema's fields. A known number with another wire type is an unknown field.
const (
	payloadTimestamp = 1<<3 | wireVarint
	payloadSeq       = 3<<3 | wireVarint
	payloadUUID      = 4<<3 | wireBytes
	listedMetric     = 2<<3 | wireBytes // of a payload or a template

	metricName       = 1<<3 | wireBytes
	metricAlias      = 2<<3 | wireVarint
	metricTimestamp  = 3<<3 | wireVarint
	metricType       = 4<<3 | wireVarint
	metricHistorical = 5<<3 | wireVarint
	metricTransient  = 6<<3 | wireVarint
	metricNull       = 7<<3 | wireVarint
	metricProperties = 9<<3 | wireBytes
	metricInt        = 10<<3 | wireVarint
	metricLong       = 11<<3 | wireVarint
	metricFloat      = 12<<3 | wireFixed32
	metricDouble     = 13<<3 | wireFixed64
	metricBoolean    = 14<<3 | wireVarint
	metricString     = 15<<3 | wireBytes
	metricTemplate   = 18<<3 | wireBytes

	templateIsDefinition = 5<<3 | wireVarint

	propertyKey   = 1<<3 | wireBytes
	propertyValue = 2<<3 | wireBytes
	propertyInt   = 3<<3 | wireVarint
	propertyLong  = 4<<3 | wireVarint
)

// Sparkplug has only the good quality 192. Ignition and OPC DA give further good ones the codes up to 255.
const firstGood, lastGood = 192, 255

// field is one field of a message. Its wire type says whether it has a number or bytes.
type field struct {
	key, number uint64
	bytes       []byte
}

// metric is a metric as the wire has it.
type metric struct {
	name                        []byte
	alias, millis               uint64
	hasAlias                    bool
	dataType                    dataType
	historical, transient, null bool
	isDefinition                bool // of a template
	value                       field
}

// decoder reads one payload. After an error it reads nothing more.
type decoder struct {
	err     error
	metrics int
	good    []int32 // see [Reader.Good]
	seq     Seq     // as header has found it
}

// fields calls visit for each field of a message.
func (d *decoder) fields(b []byte, visit func(field)) {
	for len(b) > 0 && d.err == nil {
		number, wire, head := protowire.ConsumeTag(b)
		f, size := field{key: protowire.EncodeTag(number, wire)}, -1 // the schema has no groups
		switch {
		case head < 0:
		case wire == wireVarint:
			f.number, size = protowire.ConsumeVarint(b[head:])
		case wire == wireFixed64:
			f.number, size = protowire.ConsumeFixed64(b[head:])
		case wire == wireBytes:
			f.bytes, size = protowire.ConsumeBytes(b[head:])
		case wire == wireFixed32:
			bits, n := protowire.ConsumeFixed32(b[head:])
			f.number, size = uint64(bits), n
		}
		if size < 0 {
			d.err = ErrMalformed
			return
		}
		visit(f)
		b = b[head+size:]
	}
}

// header checks a payload, and returns its timestamp.
func (d *decoder) header(payload []byte) (millis uint64) {
	d.fields(payload, func(f field) {
		switch {
		case f.key == payloadTimestamp:
			millis = f.number
		case f.key == payloadSeq:
			d.seq = Seq{byte(f.number), true}
		case f.key == payloadUUID && string(f.bytes) == "SPBV1.0_COMPRESSED":
			d.err = ErrCompressed
		}
	})
	return millis
}

// eachMetric calls visit for the metrics of a payload or a template, except for the definitions of templates.
func (d *decoder) eachMetric(b []byte, visit func(metric)) {
	d.fields(b, func(f field) {
		if f.key != listedMetric {
			return
		}
		if m := d.metric(f.bytes); d.count() && !m.isDefinition {
			visit(m)
		}
	})
}

// count reports whether the payload may have one more metric.
func (d *decoder) count() bool {
	d.metrics++
	if d.metrics > MaxMetrics {
		d.err = ErrTooMany
	}
	return d.err == nil
}

func (d *decoder) metric(b []byte) (m metric) {
	d.fields(b, func(f field) {
		switch f.key {
		case metricName:
			m.name = f.bytes
		case metricAlias:
			m.alias, m.hasAlias = f.number, true
		case metricTimestamp:
			m.millis = f.number
		case metricType:
			m.dataType = dataType(min(f.number, uint64(typeIgnored)))
		case metricHistorical:
			m.historical = f.number != 0
		case metricTransient:
			m.transient = f.number != 0
		case metricNull:
			m.null = m.null || f.number != 0
		case metricProperties:
			m.null = m.null || !d.isGood(f.bytes)
		case metricInt, metricLong, metricFloat, metricDouble, metricBoolean, metricString:
			m.value = f
		case metricTemplate:
			m.value = f
			d.fields(f.bytes, func(f field) { m.isDefinition = m.isDefinition || f.key == templateIsDefinition && f.number != 0 })
		}
	})
	return m
}

// isGood reports whether a set of properties has a good quality, or none. Its keys and values are two lists.
func (d *decoder) isGood(set []byte) (good bool) {
	var keys, values, place int
	d.fields(set, func(f field) {
		if f.key == propertyKey {
			keys++
			if string(f.bytes) == "Quality" {
				place = keys
			}
		}
	})
	d.fields(set, func(f field) {
		if f.key == propertyValue {
			values++
			if values == place {
				d.fields(f.bytes, func(f field) {
					good = good || (f.key == propertyInt || f.key == propertyLong) && d.isGoodCode(int32(f.number))
				})
			}
		}
	})
	return good || place == 0
}

func (d *decoder) isGoodCode(code int32) bool {
	if d.good == nil {
		return firstGood <= code && code <= lastGood
	}
	return slices.Contains(d.good, code)
}
