package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"path/filepath"

	"petiole/storage/vfs"
)

// The cluster's small files are stored as checksummed ("sealed") documents. Each consists of the
// magic bytes (which include the format version), the content's length (4 bytes), the content's
// CRC-32C (4 bytes), and the content.
const (
	magic      = "PTCLUST1"
	headerSize = len(magic) + 8
)

var errDamaged = errors.New("wrong length or checksum")

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

func addChecksum(content []byte) []byte {
	b := binary.BigEndian.AppendUint32([]byte(magic), uint32(len(content)))
	return append(binary.BigEndian.AppendUint32(b, checksum(content)), content...)
}

// readChecksummed reads exactly one checksummed document, as written by addChecksum, and returns its content.
func readChecksummed(r io.Reader) ([]byte, error) {
	var header [headerSize]byte
	var content bytes.Buffer // grows with the bytes read, because the length in the header is untrusted
	_, err := io.ReadFull(r, header[:])
	if err == nil {
		if string(header[:len(magic)]) != magic {
			return nil, errDamaged
		}
		_, err = io.CopyN(&content, r, int64(binary.BigEndian.Uint32(header[len(magic):])))
	}
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), vfs.IsMediaError(err):
		return nil, errors.Join(errDamaged, err)
	case err != nil:
		return nil, err
	case checksum(content.Bytes()) != binary.BigEndian.Uint32(header[len(magic)+4:]):
		return nil, errDamaged
	}
	return content.Bytes(), nil
}

// files reads and writes the checksummed documents in the node's cluster directory.
type files struct {
	fs     vfs.FS
	dir    string
	onFail func(error)
}

func (f files) read(name string) ([]byte, error) {
	file, err := f.fs.Open(filepath.Join(f.dir, name), false)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return readChecksummed(io.NewSectionReader(file, 0, math.MaxInt64))
}

// write replaces a document atomically and durably. Every error is fatal to the node, except a full
// disk or a lack of file descriptors.
func (f files) write(name string, content []byte) error {
	path := filepath.Join(f.dir, name)
	err := f.create(path+".new", addChecksum(content))
	if err == nil {
		err = f.fs.Rename(path+".new", path)
	}
	if err == nil {
		err = f.fs.SyncDir(f.dir)
	}
	if vfs.IsNoSpace(err) {
		_ = f.fs.Remove(path + ".new") // remove the temporary file, only to free its disk space, so an error does not matter
	} else if err != nil && !vfs.IsNoFiles(err) {
		go f.onFail(err)
	}
	return err
}

func (f files) create(path string, b []byte) error {
	file, err := f.fs.Open(path, true)
	if err != nil {
		return err
	}
	if _, err = file.WriteAt(b, 0); err == nil {
		err = file.Truncate(int64(len(b)))
	}
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

func (f files) remove(name string) error {
	switch err := f.fs.Remove(filepath.Join(f.dir, name)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	return f.fs.SyncDir(f.dir)
}
