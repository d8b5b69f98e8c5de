package stamp

import (
	"strconv"
	"time"
)

// The headers of an origin.
const (
	HeaderEdge     = "Petiole-Edge"     // the edge's name
	HeaderStream   = "Petiole-Stream"   // the name of the edge's stream
	HeaderSequence = "Petiole-Sequence" // the sequence in that stream
	HeaderTime     = "Petiole-Time"     // when the edge stored the message, as in [time.RFC3339Nano]
)

const (
	wholeSecond = "2006-01-02T15:04:05"
	// originFixed is the length of an origin without its names, its sequence and its fraction of a second.
	originFixed = len(HeaderEdge+HeaderStream+HeaderSequence+HeaderTime) + 4*len(": \r\n") + len(wholeSecond+"Z") + len("\r\n")
	// MaxGrowth is the most by which an origin lengthens a message's header, beside its names.
	MaxGrowth = len(FirstLine) + originFixed + len("18446744073709551615") + len(".999999999")
)

// AppendOrigin appends the lines of an origin, and the empty line that ends a header block.
func AppendOrigin[Name string | []byte](dst []byte, c *Clock, edge, stream Name, seq uint64, at int64) []byte {
	dst = append(append(dst, HeaderEdge+": "...), edge...)
	dst = append(append(dst, "\r\n"+HeaderStream+": "...), stream...)
	dst = strconv.AppendUint(append(dst, "\r\n"+HeaderSequence+": "...), seq, 10)
	dst = c.append(append(dst, "\r\n"+HeaderTime+": "...), at)
	return append(dst, "\r\n\r\n"...)
}

// Clock formats times, and remembers the text of the latest second. The zero value is ready.
type Clock struct {
	second int64
	text   [len(wholeSecond)]byte // it begins with 0 until the first use
}

// append appends a time in Unix nanoseconds.
func (c *Clock) append(dst []byte, at int64) []byte {
	second, ns := split(at)
	if second != c.second || c.text[0] == 0 {
		var text [len(time.RFC3339)]byte
		c.second = second
		copy(c.text[:], time.Unix(second, 0).UTC().AppendFormat(text[:0], time.RFC3339))
	}
	var fraction [len(".999999999")]byte
	strconv.AppendInt(fraction[:0], 1e9+ns, 10)
	fraction[0] = '.' // in place of the 1 that has kept the leading zeros
	return append(append(append(dst, c.text[:]...), fraction[:fractionLen(at)]...), 'Z')
}

func split(at int64) (second, ns int64) {
	if second, ns = at/1e9, at%1e9; ns < 0 {
		return second - 1, ns + 1e9
	}
	return second, ns
}

// fractionLen returns the length of a time's fraction of a second, with its point.
func fractionLen(at int64) int {
	_, ns := split(at)
	if ns == 0 {
		return 0
	}
	n := len(".999999999")
	for ; ns%10 == 0; ns /= 10 {
		n--
	}
	return n
}

// digits returns the length of a number.
func digits(v uint64) int {
	n := 1
	for ; v >= 1e4; v /= 1e4 {
		n += 4
	}
	for ; v >= 10; v /= 10 {
		n++
	}
	return n
}
