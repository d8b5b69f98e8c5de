// Package record gives the content of a small file a header with a version and a checksum.
package record

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"petiole/storage/vfs"
)

// ErrDamaged reports a record that is incomplete, altered or of another format.
var ErrDamaged = errors.New("wrong length or checksum")

// Format is the header of one kind of record. It has one of two layouts:
//
//	text:   magic, a blank, the content's CRC-32 in 8 hex digits, a newline
//	binary: magic, the content's length, its CRC-32C (4 bytes each, big-endian)
type Format struct {
	Magic  string // names the kind and its version
	Binary bool
}

func (f Format) header(content []byte) []byte {
	if !f.Binary {
		return fmt.Appendf(nil, "%s %08x\n", f.Magic, crc32.ChecksumIEEE(content))
	}
	b := binary.BigEndian.AppendUint32([]byte(f.Magic), uint32(len(content)))
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(content, crc32.MakeTable(crc32.Castagnoli)))
}

// Encode returns a new slice with the header and the content.
func (f Format) Encode(content []byte) []byte { return append(f.header(content), content...) }

// Read returns the content of one record. It reads nothing after a binary record; a text record ends
// with r. An unreadable part of the disk counts as damage.
func (f Format) Read(r io.Reader) ([]byte, error) {
	header := make([]byte, len(f.header(nil)))
	var content bytes.Buffer // grows with the bytes read, because the length in the header is untrusted
	_, err := io.ReadFull(r, header)
	switch {
	case err != nil:
	case string(header[:len(f.Magic)]) != f.Magic:
		return nil, ErrDamaged
	case f.Binary:
		_, err = io.CopyN(&content, r, int64(binary.BigEndian.Uint32(header[len(f.Magic):])))
	default:
		_, err = io.Copy(&content, r)
	}
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), vfs.IsMediaError(err):
		return nil, errors.Join(ErrDamaged, err)
	case err != nil:
		return nil, err
	case !bytes.Equal(header, f.header(content.Bytes())):
		return nil, ErrDamaged
	}
	return content.Bytes(), nil
}

// DecodeJSON checks the record in b, and decodes its content into v.
func (f Format) DecodeJSON(b []byte, v any) error {
	content, err := f.Read(bytes.NewReader(b))
	if err != nil {
		return err
	}
	return json.Unmarshal(content, v)
}
