package reduce

import (
	"bytes"

	"petiole/internal/base/decimal"
)

// This file reads a field of a data set, in the JSON encodings of OPC UA 1.04 and 1.05 (OPC 10000-6, 5.4.2).

const (
	// firstUncertain is the lowest status code that is not good.
	firstUncertain = 1 << 30
	// The built-in types that do not stand for a plain value.
	uaStatusCode, uaDataValue = "19", "23"
	// maxWrappers is more than the specification allows. Each wrapper costs a scan of its content.
	maxWrappers = 5
)

// uaField is a field without its wrappers. A nil value is null.
type uaField struct {
	value, sourceTimestamp []byte
	bad                    bool // its status is uncertain or bad
}

// uaWrapper has the members of an object that may be a DataValue, a Variant or a StatusCode.
type uaWrapper struct {
	uaField
	body, builtIn []byte
	hasUaType     bool
	hasCode       bool // or a symbol
	foreign       bool // it has a member that none of the three has
}

func (w *uaWrapper) take(name, value []byte) {
	switch string(name) {
	case "Value":
		w.value = value
	case "Body":
		w.body = value
	case "UaType":
		w.builtIn, w.hasUaType = value, true
	case "Type":
		_, isNumber := decimal.Parse(value)
		w.builtIn, w.foreign = value, w.foreign || !isNumber
	case "SourceTimestamp":
		w.sourceTimestamp = value
	case "Status", "StatusCode":
		w.bad = w.bad || isBadStatus(value)
		w.foreign = w.foreign || value[0] == '"' && !bytes.HasPrefix(value, []byte(`"Good`))
	case "Code", "Symbol":
		w.hasCode = true
	case "Dimensions", "ServerTimestamp", "SourcePicoseconds", "ServerPicoseconds", "SourcePicoSeconds", "ServerPicoSeconds":
	default:
		w.foreign = true
	}
}

// read unwraps the next value of s, which is valid JSON. Where no DataValue can stand, "Value" and "Status" are
// the members of a user's structure.
func (f *uaField) read(s *scanner, dataValue bool, depth int) {
	var w uaWrapper
	start := s.at
	isObject := s.object(w.take)
	if !isObject {
		s.value()
	}
	f.value = s.text[start:s.at]
	if !isObject || depth == maxWrappers {
		return
	}
	content := w.body
	if dataValue || w.hasUaType {
		f.bad = f.bad || w.bad
		if w.sourceTimestamp != nil {
			f.sourceTimestamp = w.sourceTimestamp
		}
		if w.value != nil {
			content = w.value
		}
	}
	switch {
	case content != nil:
		f.value = content
		switch nested := string(w.builtIn) == uaDataValue; {
		case string(w.builtIn) == uaStatusCode:
			f.bad = f.bad || isBadStatus(content)
		case content[0] == '{' && (nested || w.body == nil && !w.hasUaType): // a DataValue of 1.04 holds a Variant
			f.read(&scanner{text: content}, nested, depth+1)
		}
	case w.foreign || w.value != nil:
	case w.hasCode:
		f.bad = f.bad || isBadStatus(f.value)
	case dataValue || w.builtIn != nil: // encoders leave out a null value
		f.value = nil
	}
}

// isBadStatus reports whether a status is uncertain or bad. It is a code, a name, or an object with these.
func isBadStatus(status []byte) (bad bool) {
	isObject := scanObject(status, func(name, value []byte) {
		bad = bad || (string(name) == "Code" || string(name) == "Symbol") && !IsCompound(value) && isBadStatus(value)
	})
	if isObject {
		return bad
	}
	if code, ok := number(status); ok {
		return code.Compare(decimal.Whole(firstUncertain)) >= 0
	}
	return bytes.HasPrefix(status, []byte(`"Bad`)) || bytes.HasPrefix(status, []byte(`"Uncertain`))
}
