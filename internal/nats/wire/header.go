package wire

import (
	"bytes"
	"iter"
	"strconv"
)

// headerLine opens every header block.
const headerLine = "NATS/1.0"

// HeaderValue returns the first value of key in the raw header block hdr
// ("NATS/1.0...\r\nKey: value\r\n...\r\n\r\n"). Keys are compared exactly, as
// NATS clients do. Blanks around the value are not part of it. The value
// shares the memory of hdr. Nothing is allocated.
func HeaderValue(hdr []byte, key string) (value []byte, ok bool) {
	_, rest, more := cutLine(hdr)
	for more {
		var line []byte
		line, rest, more = cutLine(rest)
		if len(line) == 0 {
			break
		}
		if n := len(key); n > 0 && len(line) > n && line[n] == ':' && string(line[:n]) == key && bytes.IndexByte(line, ':') == n {
			return trimBlanks(line[n+1:]), true
		}
	}
	return nil, false
}

// trimBlanks removes the spaces and tabs around a value. It returns nil for a blank one.
func trimBlanks(b []byte) []byte {
	for len(b) > 0 && (b[0] == ' ' || b[0] == '\t') {
		b = b[1:]
	}
	if len(b) == 0 {
		return nil
	}
	for b[len(b)-1] == ' ' || b[len(b)-1] == '\t' {
		b = b[:len(b)-1]
	}
	return b
}

// Headers walks the keys and values of the raw header block hdr in order.
// Lines that are not "key: value" are left out.
func Headers(hdr []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		_, rest, ok := cutLine(hdr)
		for ok {
			var line []byte
			line, rest, ok = cutLine(rest)
			if len(line) == 0 {
				return
			}
			i := bytes.IndexByte(line, ':')
			if i <= 0 {
				continue
			}
			if !yield(line[:i], trimBlanks(line[i+1:])) {
				return
			}
		}
	}
}

// cutLine splits b after its first line end. ok is false at the last line.
func cutLine(b []byte) (line, rest []byte, ok bool) {
	line, rest, ok = bytes.Cut(b, []byte{'\n'})
	if n := len(line); n > 0 && line[n-1] == '\r' {
		line = line[:n-1]
	}
	return line, rest, ok
}

// HeaderStatus returns code and description of the first line of a status
// block ("NATS/1.0 503 No Responders"); code is 0 if it has none.
func HeaderStatus(hdr []byte) (code int, description string) {
	line, _, _ := cutLine(hdr)
	line, ok := bytes.CutPrefix(line, []byte(headerLine+" "))
	if !ok {
		return 0, ""
	}
	num, text, _ := bytes.Cut(bytes.TrimSpace(line), []byte{' '})
	code, err := strconv.Atoi(string(num))
	if err != nil || code < 0 {
		return 0, ""
	}
	return code, string(bytes.TrimSpace(text))
}

// AppendStatus appends a complete status header block to dst: the status line
// with code and description (may be empty), then the key/value pairs kv.
func AppendStatus(dst []byte, code int, description string, kv ...string) []byte {
	dst = append(dst, headerLine+" "...)
	dst = strconv.AppendInt(dst, int64(code), 10)
	if description != "" {
		dst = append(dst, ' ')
		dst = append(dst, description...)
	}
	dst = append(dst, "\r\n"...)
	return appendPairs(dst, kv)
}

// AppendHeader appends a complete header block with the key/value pairs kv.
func AppendHeader(dst []byte, kv ...string) []byte {
	dst = append(dst, headerLine+"\r\n"...)
	return appendPairs(dst, kv)
}

func appendPairs(dst []byte, kv []string) []byte {
	for i := 0; i+1 < len(kv); i += 2 {
		dst = append(dst, kv[i]...)
		dst = append(dst, ": "...)
		dst = append(dst, kv[i+1]...)
		dst = append(dst, "\r\n"...)
	}
	return append(dst, "\r\n"...)
}

// WithHeader appends to dst the header block hdr, which may be empty, with the key/value pairs kv
// added at its end.
func WithHeader(dst, hdr []byte, kv ...string) []byte {
	if len(hdr) == 0 {
		return AppendHeader(dst, kv...)
	}
	return appendPairs(append(dst, bytes.TrimSuffix(hdr, []byte("\r\n"))...), kv)
}

// ReplaceHeader appends a copy of the header block hdr to dst. If hdr has the given key, the copy
// has value in place of that key's first value.
func ReplaceHeader(dst, hdr []byte, key, value string) []byte {
	_, rest, ok := cutLine(hdr)
	for ok {
		start := len(hdr) - len(rest)
		var line []byte
		line, rest, ok = cutLine(rest)
		if len(line) == 0 {
			break
		}
		if i := bytes.IndexByte(line, ':'); i > 0 && string(line[:i]) == key {
			dst = append(append(append(dst, hdr[:start+i+1]...), ' '), value...)
			return append(dst, hdr[start+len(line):]...)
		}
	}
	return append(dst, hdr...)
}

// WithoutHeader appends to dst the header block hdr without the lines of key. It appends nothing if
// no other line and no status remains.
func WithoutHeader(dst, hdr []byte, key string) []byte {
	return WithoutHeaders(dst, hdr, func(name []byte) bool { return string(name) == key })
}

// WithoutHeaders is [WithoutHeader] for all keys for which drop returns true.
func WithoutHeaders(dst, hdr []byte, drop func(key []byte) bool) []byte {
	start := len(dst)
	line, rest, ok := cutLine(hdr)
	dst = append(append(dst, line...), "\r\n"...)
	keep := len(line) > len(headerLine)
	for ok {
		line, rest, ok = cutLine(rest)
		if len(line) == 0 {
			break
		}
		if i := bytes.IndexByte(line, ':'); i > 0 && drop(line[:i]) {
			continue
		}
		dst = append(append(dst, line...), "\r\n"...)
		keep = true
	}
	if !keep {
		return dst[:start]
	}
	return append(dst, "\r\n"...)
}

// StrictReply ends the reply subject of a publisher that takes an acknowledgement as proof that its own payload is
// stored. A stream refuses its message if the ID belongs to another payload, where others are told of a duplicate.
const StrictReply = "$STRICT"

// IsStrict reports whether a reply subject ends with [StrictReply].
func IsStrict(reply []byte) bool { return bytes.HasSuffix(reply, []byte(StrictReply)) }
