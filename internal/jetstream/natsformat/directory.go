package natsformat

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"path"
	"slices"
	"strings"
)

// Location says where a store has a stream.
type Location struct {
	Account string
	Dir     string // for OpenStream
}

// ListStreams returns the streams in the "jetstream" directory of a store, ordered by account and name.
func ListStreams(fsys fs.FS) ([]Location, error) {
	accounts, err := subdirectories(fsys, ".")
	if err != nil {
		return nil, err
	}
	var all []Location
	for _, account := range accounts {
		dir := path.Join(account, "streams")
		names, err := subdirectories(fsys, dir)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			// nats-server gives a stream such a name before it deletes the files.
			if !strings.HasPrefix(name, ".") {
				all = append(all, Location{Account: account, Dir: path.Join(dir, name)})
			}
		}
	}
	return all, nil
}

// subdirectories follows symbolic links. A directory that does not exist is empty.
func subdirectories(fsys fs.FS, dir string) ([]string, error) {
	entries, err := fs.ReadDir(fsys, dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, inFile(dir, err)
	}
	var names []string
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		info, err := fs.Stat(fsys, name)
		if err != nil {
			return nil, inFile(name, err)
		}
		if info.IsDir() && e.Name() != "lost+found" {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// OpenStream opens the directory of a stream whose server does not run. The files of fsys must implement
// io.ReaderAt. The caller must close the reader.
func OpenStream(fsys fs.FS, dir string) (*StreamReader, error) {
	s := &StreamReader{}
	if err := s.openDirectory(directory{fsys}, dir); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *StreamReader) openDirectory(d directory, dir string) error {
	meta, sum, err := d.readMeta(dir)
	if err != nil {
		return err
	}
	if err := s.setMeta(meta, sum); err != nil {
		return inFile(path.Join(dir, metaFile), err)
	}
	s.consumers, s.stream.Current = d.consumers(s.config.Name, dir), true
	if err := s.stream.readSources(d, dir); err != nil {
		return err
	}
	if err := s.listMessages(d, dir); err != nil {
		return err
	}
	s.exact = s.indexIsExact()
	if !s.exact {
		if err := s.surveyDirectory(); err != nil {
			return err
		}
	}
	s.prepare()
	return nil
}

// listMessages finds the blocks and the index.
func (s *StreamReader) listMessages(d directory, stream string) error {
	// A purge prepares a new directory. Once that has a block, the purge counts as done.
	dir := path.Join(stream, "__new_msgs__")
	entries, err := fs.ReadDir(d.FS, dir)
	if err != nil || !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return path.Ext(e.Name()) == ".blk" }) {
		dir = path.Join(stream, messagesDir)
		if entries, err = fs.ReadDir(d.FS, dir); err != nil {
			return inFile(dir, err)
		}
	}
	if err := s.stream.readSchedules(d, dir); err != nil {
		return err
	}
	var files []file
	s.fileOf = func(b *block) file { return files[b.at] }
	for _, e := range entries {
		number, isBlock := blockNumber(e.Name())
		if !isBlock && e.Name() != indexFile {
			continue
		}
		f, err := d.file(path.Join(dir, e.Name()))
		if err != nil {
			return err
		}
		if isBlock {
			s.blocks = append(s.blocks, block{number: number, at: int64(len(files))})
			files = append(files, f)
		} else if s.index, err = openIndex(s.config.Name, f); err != nil {
			return err
		}
	}
	if err := s.sortBlocks(); err != nil || len(s.blocks) == 0 {
		return err
	}
	last := &s.blocks[len(s.blocks)-1]
	last.lastChecksum, err = files[last.at].tail()
	return inFile(files[last.at].name, err)
}

// surveyDirectory reads all blocks of a server that was killed.
func (s *StreamReader) surveyDirectory() error {
	for i := range s.blocks {
		if err := s.openBlock(&s.blocks[i]); err != nil {
			return err
		}
		if err := s.survey(&s.blocks[i]); err != nil {
			return err
		}
	}
	if s.index == nil {
		return nil
	}
	// The index is older than the blocks, unless their end is lost. The check uses up its reader.
	if err := s.checkListed(s.highest+1, maxSequence+1); err != nil {
		return err
	}
	f := s.index.file
	s.Close()
	var err error
	s.index, err = openIndex(s.config.Name, f)
	return err
}

// tail returns the checksum of a block's last record. Compression leaves it at the end of the file.
func (b *file) tail() (uint64, error) {
	if b.size < checksumSize {
		return 0, nil
	}
	f, release, err := b.open()
	if err != nil {
		return 0, err
	}
	defer release()
	var word [checksumSize]byte
	_, err = io.ReadFull(io.NewSectionReader(f, b.size-checksumSize, checksumSize), word[:])
	return le.Uint64(word[:]), err
}

type directory struct{ fs.FS }

// file accepts only a regular file, because opening a pipe would block.
func (d directory) file(name string) (file, error) {
	info, err := fs.Stat(d.FS, name)
	if err != nil {
		return file{}, inFile(name, err)
	}
	if !info.Mode().IsRegular() {
		return file{}, inFile(name, errors.New("it is not a regular file"))
	}
	return file{name: name, size: info.Size(), open: func() (io.ReaderAt, func(), error) {
		f, err := d.Open(name)
		if err != nil {
			return nil, nil, err
		}
		release := func() { _ = f.Close() }
		at, ok := f.(io.ReaderAt)
		if !ok {
			release()
			return nil, nil, fmt.Errorf("%T cannot read at an offset", f)
		}
		return at, release, nil
	}}, nil
}

func (d directory) read(name string, limit int64) ([]byte, error) {
	f, err := d.file(name)
	if err != nil {
		return nil, err
	}
	at, release, err := f.open()
	if err != nil {
		return nil, inFile(name, err)
	}
	defer release()
	data, err := readFile(io.NewSectionReader(at, 0, f.size), f.size, limit)
	return data, inFile(name, err)
}

// readMeta reads the meta.inf and the meta.sum of a stream or a consumer.
func (d directory) readMeta(dir string) (meta, sum []byte, err error) {
	key := path.Join(dir, keyFile)
	if _, err := fs.Stat(d.FS, key); err == nil {
		return nil, nil, inFile(key, ErrEncrypted)
	}
	if meta, err = d.read(path.Join(dir, metaFile), maxConfig); err != nil {
		return nil, nil, err
	}
	sum, err = d.read(path.Join(dir, sumFile), maxConfig)
	return meta, sum, err
}

// consumers reads the consumers of the stream in dir.
func (d directory) consumers(stream, dir string) consumerWalk {
	return func(budget *consumerBudget, each func(*Consumer) bool) error {
		names, err := subdirectories(d.FS, path.Join(dir, consumersDir))
		if err != nil {
			return err
		}
		for _, name := range names {
			own := path.Join(dir, consumersDir, name)
			// A server that is killed while it creates or deletes a consumer can leave an empty directory.
			if entries, err := fs.ReadDir(d.FS, own); err == nil && len(entries) == 0 {
				continue
			}
			meta, sum, err := d.readMeta(own)
			if err != nil {
				return err
			}
			state, err := d.read(path.Join(own, stateFile), maxState)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			if c, err := budget.parseStored(stream, own, meta, sum, bytes.NewReader(state)); err != nil || !each(c) {
				return err
			}
		}
		return nil
	}
}

// ReadConsumers reads the [Outline] of the consumers of the stream in dir, and none of its messages.
func ReadConsumers(fsys fs.FS, dir string) iter.Seq2[*Consumer, error] {
	return directory{fsys}.consumers(path.Base(dir), dir).fitted(Outline, maxSequence)
}

// ReadConfig reads the configuration of the stream in dir; see [Stream.Config].
func ReadConfig(fsys fs.FS, dir string) (json.RawMessage, error) {
	meta, _, err := directory{fsys}.readMeta(dir)
	if err != nil {
		return nil, err
	}
	config, _, err := parseMeta(meta)
	return config, inFile(path.Join(dir, metaFile), err)
}
