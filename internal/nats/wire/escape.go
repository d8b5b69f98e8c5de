package wire

import (
	"bytes"
	"net/url"
)

// AppendEscaped percent-encodes "%", the byte also, everything but printable ASCII, and a space at
// either end, which readers of headers would trim.
func AppendEscaped(b, s []byte, also byte) []byte {
	const hex = "0123456789ABCDEF"
	for i, c := range s {
		if c < ' ' || c > '~' || c == '%' || c == also || c == ' ' && (i == 0 || i == len(s)-1) {
			b = append(b, '%', hex[c>>4], hex[c&15])
		} else {
			b = append(b, c)
		}
	}
	return b
}

// Unescape reverses AppendEscaped. It returns text that is not percent-encoded unchanged.
func Unescape(s []byte) []byte {
	if bytes.IndexByte(s, '%') >= 0 {
		if text, err := url.PathUnescape(string(s)); err == nil {
			return []byte(text)
		}
	}
	return s
}
