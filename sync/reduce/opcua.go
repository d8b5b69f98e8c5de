package reduce

import "slices"

// uaMessage has what matters of a network message or a data set, in the JSON encoding of OPC UA PubSub
// (OPC 10000-14). A missing member is nil.
type uaMessage struct {
	publisher, by                            []byte
	payload, writerID, writerName, timestamp []byte // of a data set
	bad                                      bool   // its status is uncertain or bad
}

func (o *uaMessage) take(name, value []byte) {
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
	case "Status", "StatusCode":
		o.bad = o.bad || isBadStatus(value)
	}
}

// readOPCUA reads a network message, a data set, or an array of either.
func (t *tagReader) readOPCUA(s *scanner) bool {
	if s.peek() == '[' {
		return s.list('[', ']', func() bool { return t.readOPCUA(s) })
	}
	if s.peek() != '{' {
		return s.value()
	}
	var o uaMessage
	first := len(t.tags)
	ok := s.members(func(name []byte) bool {
		if string(name) == "Messages" {
			return t.readOPCUA(s)
		}
		start := s.at
		if !s.value() {
			return false
		}
		o.take(name, s.text[start:s.at])
		t.takeBy(&o.by, name, s.text[start:s.at])
		return true
	})
	if ok && o.payload != nil {
		t.readDataSet(&o)
	}
	t.setBy(first, o.by)
	t.setLabel(first, labelOf(o.publisher))
	return ok
}

func (t *tagReader) readDataSet(set *uaMessage) {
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
	common, first, explained := t.timeOr(set.timestamp, undated), len(t.tags), false
	var by []byte
	s := scanner{text: set.payload} // it is valid
	s.members(func(name []byte) bool {
		var f uaField
		start, own := s.at, len(t.tags)
		f.read(&s, true, 0)
		if f.bad {
			f.value, explained = nil, true
		}
		t.add(prefix, withoutNUL(name), f.value, t.timeOr(f.sourceTimestamp, common))
		if t.rule.By != nil {
			t.setBy(own, descend(s.text[start:s.at], t.rule.By))
			t.takeBy(&by, name, f.value)
		}
		return true
	})
	// Unless a field explains the header's status, any of them may have failed. A failed raw field looks like 0.
	for i := first; set.bad && !explained && i < len(t.tags); i++ {
		if t.tags[i].value != nil {
			t.tags[i].value = []byte(null)
		}
	}
	t.setBy(first, by)
}
