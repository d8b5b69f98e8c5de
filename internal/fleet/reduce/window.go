package reduce

import (
	"bytes"
	"encoding/binary"
	"unicode/utf8"

	"petiole/internal/fleet/reduce/decimal"
	"petiole/internal/fleet/reduce/rule"
	"petiole/internal/subject"
)

// window adds up the readings of one group and period. The entry's key names both.
type window struct {
	end          int64
	summary      summaryID
	seq, lastSeq uint64
	count, late  uint64

	// A window has its statistics in one of two forms; see [Reducer.Share].
	fields []aggregate
	packed []byte // the end of its stored value
}

// aggregate has the statistics of one field.
type aggregate struct {
	count                 uint64
	sum                   decimal.Sum
	min, max, first, last decimal.Number
	firstAt, lastAt       int64 // since the window's start
}

func (a *aggregate) add(n decimal.Number, at int64) {
	if a.count == 0 {
		*a = aggregate{min: n, max: n, first: n, firstAt: at, lastAt: at}
	}
	a.count++
	a.sum = a.sum.Plus(n)
	if n.Compare(a.min) < 0 {
		a.min = n
	}
	if n.Compare(a.max) > 0 {
		a.max = n
	}
	if at < a.firstAt {
		a.first, a.firstAt = n, at
	}
	if at >= a.lastAt {
		a.last, a.lastAt = n, at
	}
}

// observation is what a window needs of a reading.
type observation struct {
	time     int64
	by       []byte // as JSON
	numbers  [rule.MaxFields]decimal.Number
	isNumber [rule.MaxFields]bool
	isSpoilt [rule.MaxFields]bool // the field has another value than a number or null
}

// width returns the number of values that the rule takes from a reading.
func (r *Reducer) width() int { return max(1, len(r.rule.Fields)) }

// addToWindow applies a rule with "every". It returns why the reading is unreadable, or "".
func (r *Reducer) addToWindow(m *Reading) (reason string) {
	o, reason := r.observe(m)
	if reason != "" {
		return reason
	}
	start, end := r.calendar.period(o.time)
	r.key, reason = r.windowKey(r.key, start, m.Subject, o.by)
	if reason != "" {
		return reason
	}
	wait := int64(r.rule.Wait)
	late := m.Arrival < start-wait || m.Arrival >= end+wait
	e := r.table.byKey[string(r.key)]
	if e == nil {
		e = &entry{due: end + wait, window: window{end: end, summary: r.identify(m), seq: m.Seq, fields: make([]aggregate, r.width())}}
		if late || m.Arrival-o.time > wait {
			// The window stays open for its remaining length, so a device's wrong clock gives whole
			// windows. The time is set once, so a stopped clock cannot keep it open.
			e.due += m.Arrival - o.time
		}
		r.insert(e)
	}
	r.unpack(e)
	r.match(bySlot, o.by != nil)
	e.lastSeq = m.Seq
	e.count++
	r.counts.Open++
	if late {
		e.late++
		r.counts.Late++
	}
	for i := range e.fields {
		r.match(i, o.isNumber[i])
		if o.isNumber[i] {
			e.fields[i].add(o.numbers[i], o.time-start)
		} else if o.isSpoilt[i] {
			r.noteSpoilt(1 << i)
		}
	}
	r.table.touch(e)
	return ""
}

func (r *Reducer) observe(m *Reading) (o observation, reason string) {
	o.time = m.Arrival
	payload := trim(m.Data)
	if r.rule.Fields == nil {
		o.numbers[0], o.isNumber[0] = number(payload)
		if !o.isNumber[0] {
			return o, notNumber
		}
		return o, ""
	}
	p, isObject := r.picker.pick(payload)
	if !isObject {
		return o, notObject
	}
	o.by = p[bySlot]
	for i := range r.rule.Fields {
		o.numbers[i], o.isNumber[i] = number(p[i])
		o.isSpoilt[i] = !o.isNumber[i] && !isNull(p[i])
	}
	switch {
	case !p.hasFields():
		return o, noFields
	case o.isNumber == [rule.MaxFields]bool{}:
		return o, noNumber
	case r.rule.Time == nil:
		return o, ""
	case p[timeSlot] == nil:
		return o, noTime
	}
	t, ok := ParseTime(unquote(p[timeSlot]), r.rule.Zone)
	if !ok {
		return o, badTime
	}
	o.time = t
	return o, ""
}

// A window's key has its start (8 bytes), the length of its subject (2), the kind of its "by" value
// (1), the subject, and that value's text.
const (
	keyHeader = 11

	byNull, byBool, byText byte = 0, 1, 2
)

// windowKey builds a key in buf, or says why the reading has none.
func (r *Reducer) windowKey(buf []byte, start int64, subj string, by []byte) (key []byte, reason string) {
	key = append(binary.BigEndian.AppendUint64(buf[:0], uint64(start)), 0, 0, byNull)
	if r.rule.Tokens == nil {
		key = append(key, subj...)
	}
	for i, n := range r.rule.Tokens {
		token := subject.Token(subj, n-1)
		if token == "" {
			return key, fewTokens
		}
		if i > 0 {
			key = append(key, '.')
		}
		key = append(key, token...)
	}
	binary.BigEndian.PutUint16(key[8:], uint16(len(key)-keyHeader))
	var text []byte
	switch {
	case isNull(by):
	case by[0] == '{' || by[0] == '[':
		return key, badKey
	case by[0] == 't' || by[0] == 'f':
		key[10], text = byBool, by
	default: // 7 and "7" are one group
		key[10], text = byText, keyText(by)
	}
	if len(key)-keyHeader+len(text) > maxGroup {
		return key, longGroup
	}
	return append(key, text...), ""
}

// keyText returns the text of a JSON string or number, in a form that any database stores. It reads
// bytes that are not UTF-8 as Latin-1, which keeps them apart.
func keyText(value []byte) []byte {
	if value[0] != '"' {
		if n, ok := decimal.Parse(value); ok { // 7.0 is 7
			return n.Sum().Format(nil)
		}
		return value
	}
	if !utf8.Valid(value) {
		var valid []byte
		for len(value) > 0 {
			c, size := utf8.DecodeRune(value)
			if size == 1 {
				c = rune(value[0])
			}
			valid, value = utf8.AppendRune(valid, c), value[size:]
		}
		value = valid
	}
	text := bytes.TrimRight(unquote(value), "\x00")
	if bytes.IndexByte(text, 0) >= 0 { // PostgreSQL refuses NUL
		text = bytes.ReplaceAll(text, []byte{0}, []byte("\u2400"))
	}
	return text
}

// group is a window's key, taken apart.
type group struct {
	start       int64
	subject, by string
	kind        byte
}

func parseKey(key string) (g group, ok bool) {
	if len(key) < keyHeader {
		return g, false
	}
	header, rest := []byte(key[:keyHeader]), key[keyHeader:]
	length := int(binary.BigEndian.Uint16(header[8:]))
	if length > len(rest) {
		return g, false
	}
	return group{int64(binary.BigEndian.Uint64(header)), rest[:length], rest[length:], header[10]}, true
}
