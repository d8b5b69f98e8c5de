package input

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// FromUTF16 converts a text in UTF-16, as Windows PowerShell and Excel write it, to UTF-8. Any other text passes
// unchanged. It recognises UTF-16 by a byte-order mark, which it keeps, or by a zero in the first two bytes.
func FromUTF16(in io.Reader) io.Reader {
	r := bufio.NewReader(in)
	switch head, _ := r.Peek(2); { // the caller's read meets the error again
	case len(head) < 2:
	case string(head) == "\xff\xfe", head[1] == 0:
		return &utf16Reader{in: r, order: binary.LittleEndian}
	case string(head) == "\xfe\xff", head[0] == 0:
		return &utf16Reader{in: r, order: binary.BigEndian}
	}
	return r
}

type utf16Reader struct {
	in      *bufio.Reader
	order   binary.ByteOrder
	decoded bytes.Buffer
	err     error
}

func (r *utf16Reader) Read(p []byte) (int, error) {
	for r.decoded.Len() < len(p) && r.err == nil {
		r.err = r.decodeRune()
	}
	if r.decoded.Len() == 0 {
		return 0, r.err
	}
	return r.decoded.Read(p)
}

// decodeRune turns half a surrogate pair into U+FFFD, and drops an odd byte at the end.
func (r *utf16Reader) decodeRune() error {
	units, err := r.in.Peek(4)
	if len(units) < 2 {
		return err
	}
	c, size := rune(r.order.Uint16(units)), 2
	if len(units) == 4 {
		if pair := utf16.DecodeRune(c, rune(r.order.Uint16(units[2:]))); pair != utf8.RuneError {
			c, size = pair, 4
		}
	}
	r.decoded.WriteRune(c)
	_, err = r.in.Discard(size)
	return err
}
