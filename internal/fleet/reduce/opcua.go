package reduce

import (
	"slices"

	"petiole/internal/fleet/reduce/decimal"
	"petiole/internal/fleet/reduce/rule"
)

// firstUncertain is the lowest status code of OPC UA that is not good.
const firstUncertain = 1 << 30

// uaObject has what matters of any object in the JSON encoding of OPC UA PubSub. A missing member is nil.
type uaObject struct {
	publisher                                []byte // of a network message or a data set
	payload, writerID, writerName, timestamp []byte // of a data set
	value, sourceTimestamp                   []byte // of a data value
	bad                                      bool   // its status is uncertain or bad
}

func (o *uaObject) take(name, value []byte) {
	switch string(name) {
	case "PublisherId":
		o.publisher = value
	case "Payload":
		o.payload = value
	case "DataSetWriterId":
		o.writerID = value
	case "DataSetWriterName":
		o.writerName = value
	case "Timestamp":
		o.timestamp = value
	case "Value":
		o.value = value
	case "SourceTimestamp":
		o.sourceTimestamp = value
	case "Status", "StatusCode":
		code, ok := number(unwrap(value, "Code"))
		o.bad = o.bad || ok && code.Compare(decimal.Whole(firstUncertain)) >= 0
	}
}

// unwrap returns the named member of a value, or the value itself if it has none.
func unwrap(value []byte, name string) []byte {
	if member := descend(value, rule.Path{name}); member != nil {
		return member
	}
	return value
}

// readOPCUA reads a network message, a data set, or an array of either.
func (t *tagReader) readOPCUA(s *scanner) bool {
	if s.peek() == '[' {
		return s.list('[', ']', func() bool { return t.readOPCUA(s) })
	}
	if s.peek() != '{' {
		return s.value()
	}
	var o uaObject
	first := len(t.tags)
	ok := s.members(func(name []byte) bool {
		if string(name) == "Messages" {
			return t.readOPCUA(s)
		}
		start := s.at
		ok := s.value()
		o.take(name, s.text[start:s.at])
		return ok
	})
	if ok && o.payload != nil {
		t.readDataSet(&o)
	}
	if o.publisher != nil && len(t.tags) > first {
		t.published = append(t.published, publication{o.publisher, t.tags[first].name})
	}
	return ok
}

func (t *tagReader) readDataSet(set *uaObject) {
	writer := set.writerID
	if isNull(writer) {
		writer = set.writerName
	}
	prefix, ok := t.nameOf(writer)
	if !ok {
		return
	}
	if len(prefix) > 0 {
		prefix = append(slices.Clip(prefix), '.')
	}
	common := t.timeOr(set.timestamp, t.arrival)
	s := scanner{text: set.payload} // it is valid
	s.members(func(name []byte) bool {
		var member uaObject
		start := s.at
		ok := s.object(member.take) || s.value()
		value := s.text[start:s.at]
		switch {
		case set.bad || member.bad:
			value = nil
		case member.value != nil:
			value = member.value
		}
		t.add(prefix, withoutNUL(name), unwrap(value, "Body"), t.timeOr(member.sourceTimestamp, common))
		return ok
	})
}
