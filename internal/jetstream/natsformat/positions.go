package natsformat

import (
	"bytes"
	"errors"
	"io/fs"
	"path"
)

// sources.db and sched.db have what a stream's messages no longer show once they are removed. Both
// begin with a version, the number of entries and the first sequence that they do not cover:
//
//	1 count(8) from(8)
//	sources.db:  {name-length name sequence identity-length identity}
//	sched.db:    {subject-length(2) subject due sequence}
//
// They have no checksums.
const (
	sourcesFile   = "sources.db"
	schedulesFile = "sched.db"
	tableHead     = 17
	maxTable      = 256 << 20
)

// SourcePosition is how far a stream has copied one of its sources.
type SourcePosition struct {
	Sequence uint64
	Identity string // of the copied stream; empty if unknown
}

// Schedule says when the schedule in a message fires next.
type Schedule struct {
	Sequence uint64
	Due      int64 // nanoseconds since 1970
}

// readTable calls entry for each entry of a file, and returns the first sequence that the file does
// not cover. That is 0 if there is no file.
func (d directory) readTable(name string, entry func(*numbers, *bytes.Buffer)) (from uint64, _ error) {
	data, err := d.read(name, maxTable)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return 0, nil
	case err != nil:
		return 0, err
	case len(data) < tableHead || data[0] != 1:
		return 0, inFile(name, errors.New("it is not from nats-server 2.10 to 2.15"))
	}
	rest := bytes.NewBuffer(data[tableHead:])
	n := numbers{r: rest}
	for count := le.Uint64(data[1:]); count > 0 && n.err == nil; count-- {
		entry(&n, rest)
	}
	return le.Uint64(data[9:]), inFile(name, n.err)
}

// take reads size bytes from the buffer that n reads.
func (n *numbers) take(from *bytes.Buffer, size uint64) []byte {
	if n.err == nil && size > uint64(from.Len()) {
		n.err = errTruncated
	}
	if n.err != nil {
		return nil
	}
	return from.Next(int(size))
}

func (s *Stream) readSources(d directory, dir string) (err error) {
	s.Sources = map[string]SourcePosition{}
	s.SourcesFrom, err = d.readTable(path.Join(dir, sourcesFile), func(n *numbers, rest *bytes.Buffer) {
		name := string(n.take(rest, n.uint()))
		s.Sources[name] = SourcePosition{Sequence: n.uint(), Identity: string(n.take(rest, n.uint()))}
	})
	return err
}

func (s *Stream) readSchedules(d directory, dir string) (err error) {
	s.SchedulesFrom, err = d.readTable(path.Join(dir, schedulesFile), func(n *numbers, rest *bytes.Buffer) {
		if length := n.take(rest, 2); length != nil {
			n.take(rest, uint64(le.Uint16(length)))
		}
		s.Schedules = append(s.Schedules, Schedule{Due: n.int(), Sequence: n.uint()})
	})
	return err
}
