// Package saved decodes the text files that people save with Notepad, PowerShell and Excel.
//
// Only a byte-order mark selects UTF-16, because those programs always write one.
package saved

import (
	"bytes"
	"errors"
	"io"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// The cause and the remedy for a text with zero bytes. They follow a subject, such as "the file".
const (
	ZerosCause  = "has zero bytes, like UTF-16 without a byte-order mark"
	ZerosRemedy = "save the file as UTF-8"
)

// ErrZeros is the refusal of a file for which [HasZeros] is true.
var ErrZeros = errors.New("the file " + ZerosCause + "; " + ZerosRemedy)

// Text drops a file's byte-order mark, and converts what that marks as UTF-16 to UTF-8.
// All other bytes stay as they are, so the result need not be valid UTF-8.
func Text(file []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), file) // the decoder replaces what it cannot read
	return text
}

// Reader is [Text] for a file that may be too large for memory.
func Reader(file io.Reader) io.Reader {
	return transform.NewReader(file, unicode.BOMOverride(transform.Nop))
}

// FromWindows1252 converts to UTF-8 what Excel saves as plain "CSV" in Western Europe and the Americas.
func FromWindows1252(file []byte) []byte {
	text, _ := charmap.Windows1252.NewDecoder().Bytes(file) // the decoder replaces what it cannot read
	return text
}

// HasZeros reports whether a decoded text has a zero byte, which no editor writes.
func HasZeros(text []byte) bool { return bytes.IndexByte(text, 0) >= 0 }
