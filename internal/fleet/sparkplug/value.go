package sparkplug

import (
	"math"
	"strconv"
)

// dataType is the type of a metric, or 0 if it has none. The values are Sparkplug's, and are stored.
type dataType byte

const (
	typeInt8, typeInt64 dataType = 1, 4 // the unsigned types follow, with the same widths
	typeUInt64          dataType = 8
	typeDateTime        dataType = 13
	typeUUID            dataType = 15 // the last scalar
	typeTemplate        dataType = 19
	typeIgnored         dataType = 255 // not Sparkplug's: the metric gives no tag
)

func (t dataType) isScalar() bool { return typeInt8 <= t && t <= typeUUID }

// format appends a number or a boolean as JSON, or returns nil. Libraries differ in the field and the width that they
// give an integer, so only its type says what it means.
func (t dataType) format(b []byte, value field) []byte {
	switch value.key {
	case metricFloat:
		return formatFloat(b, float64(math.Float32frombits(uint32(value.number))), 32)
	case metricDouble:
		return formatFloat(b, math.Float64frombits(value.number), 64)
	case metricBoolean:
		return strconv.AppendBool(b, value.number != 0)
	case metricInt:
		return t.formatInteger(b, value.number, 32)
	case metricLong:
		return t.formatInteger(b, value.number, 64)
	}
	return nil
}

func (t dataType) formatInteger(b []byte, n uint64, fieldBits int) []byte {
	if t == typeDateTime {
		t = typeUInt64
	}
	switch unused := 64 - min(fieldBits, 8<<((t-typeInt8)%4)); {
	case t <= typeInt64:
		return strconv.AppendInt(b, int64(n<<unused)>>unused, 10)
	case t <= typeUInt64:
		return strconv.AppendUint(b, n<<unused>>unused, 10)
	}
	return nil
}

func formatFloat(b []byte, f float64, bits int) []byte {
	switch size := math.Abs(f); {
	case math.IsNaN(f) || math.IsInf(f, 0):
		return nil
	case f != 0 && (size < 1e-6 || size >= 1e21):
		return strconv.AppendFloat(b, f, 'e', -1, bits)
	}
	return strconv.AppendFloat(b, f, 'f', -1, bits)
}
