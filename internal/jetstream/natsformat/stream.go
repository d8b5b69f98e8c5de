package natsformat

import (
	"cmp"
	"fmt"
	"io"
	"iter"
	"path"
	"slices"
)

// StreamReader reads a stream from its blocks, which are in a directory or came from a snapshot of version 1.
type StreamReader struct {
	stream Stream
	config streamConfig
	blocks []block // ascending
	fileOf blockFiles
	// rehearsal leaves the content out of the messages.
	rehearsal bool

	consumers consumerWalk

	index *index // nil if there is none, or if it must not be used
	// exact says that the index describes the blocks as they are. Otherwise tombstones complete it.
	exact      bool
	tombstones *tombstones

	// A survey of the blocks finds the highest sequence in any record.
	highest     uint64
	highestTime int64

	scanner scanner
	current int    // in blocks
	reading bool   // the scanner has the current block
	before  uint64 // the last message in the earlier blocks
	passed  uint64 // the last message in any block so far
	message Message
	tally   readCounts
	err     error
}

// Name returns the stream's name.
func (s *StreamReader) Name() string { return s.config.Name }

// Stream implements Reader.
func (s *StreamReader) Stream() Stream { return s.stream }

// Consumers implements Reader.
func (s *StreamReader) Consumers(detail Detail) iter.Seq2[*Consumer, error] {
	return s.consumers.fitted(detail, s.stream.State.LastSeq)
}

// Uncertain reports whether the stream has blocks that its index does not describe, as after a kill. Then the reader
// returns messages that were removed without a record: by a limit, or in 2.10 by a purge. nats-server would too.
func (s *StreamReader) Uncertain() bool { return !s.exact && s.highest > 0 }

// Close closes the reader's files.
func (s *StreamReader) Close() {
	s.scanner.close()
	if s.index != nil {
		s.index.release()
		s.index = nil
	}
}

func (s *StreamReader) openBlock(b *block) error {
	return s.scanner.open(s.config.Name, b.number, s.fileOf(b))
}

// survey reads the block that the scanner has begun, and notes what is needed in place of an exact index.
func (s *StreamReader) survey(b *block) error {
	for {
		r, err := s.scanner.next(false)
		if r == nil {
			return err
		}
		b.lastChecksum = r.checksum
		if r.tombstone {
			b.highestTombstone = max(b.highestTombstone, r.sequence)
		}
		if r.sequence > s.highest {
			s.highest, s.highestTime = r.sequence, r.time
		}
	}
}

func (s *StreamReader) sortBlocks() error {
	slices.SortFunc(s.blocks, func(a, b block) int { return cmp.Compare(a.number, b.number) })
	for i := 1; i < len(s.blocks); i++ {
		if s.blocks[i].number == s.blocks[i-1].number {
			return inFile(s.fileOf(&s.blocks[i]).name, fmt.Errorf("block %d exists twice", s.blocks[i].number))
		}
	}
	return nil
}

// indexIsExact reports whether the newest record is the one that the index knows as the newest.
func (s *StreamReader) indexIsExact() bool {
	if s.index == nil || len(s.blocks) == 0 {
		return false
	}
	last := s.blocks[len(s.blocks)-1]
	return last.number == s.index.lastBlock && last.lastChecksum == s.index.lastChecksum
}

// prepare sets the state. Unless the index is exact, the blocks must have been surveyed.
func (s *StreamReader) prepare() {
	state := &s.stream.State
	if s.index != nil {
		*state = s.index.state
	}
	if !s.exact {
		s.tombstones = &tombstones{stream: s.config.Name, blocks: s.blocks, fileOf: s.fileOf, window: tombstoneWindow}
		if s.highest > state.LastSeq {
			state.LastSeq, state.LastTime = s.highest, timeOf(s.highestTime)
		}
	}
	if first := s.config.FirstSeq; state.LastSeq == 0 && first > 0 && first <= maxSequence {
		state.FirstSeq, state.LastSeq = first, first-1
	}
}

// Next implements Reader.
func (s *StreamReader) Next() (*Message, error) {
	if s.err == nil {
		s.err = s.advance()
	}
	if s.err != nil {
		return nil, s.err
	}
	return &s.message, nil
}

func (s *StreamReader) advance() error {
	for {
		r, err := s.nextMessageRecord()
		if err != nil {
			return err
		}
		if r == nil {
			return s.finish()
		}
		held, err := s.holds(r.sequence)
		if err != nil {
			return err
		}
		s.passed = r.sequence
		if !held {
			continue
		}
		m := &s.message
		m.setSubject(r.subject)
		m.Sequence, m.Time, m.Header, m.Data = r.sequence, r.time, r.header, r.data
		s.tally.add(m)
		s.tally.bytes += r.skipped
		return nil
	}
}

// nextMessageRecord returns the next record that has a message, or nil after the last block.
func (s *StreamReader) nextMessageRecord() (*record, error) {
	for s.current < len(s.blocks) {
		if !s.reading {
			if err := s.openBlock(&s.blocks[s.current]); err != nil {
				return nil, err
			}
			s.reading, s.before = true, s.passed
		}
		r, err := s.scanner.next(!s.rehearsal)
		switch {
		case err != nil:
			return nil, err
		case r == nil:
			s.reading = false
			s.current++
		case r.erased || r.tombstone:
		case r.sequence <= s.before:
			return nil, inFile(s.scanner.name, fmt.Errorf("it has message %d, but an earlier block has message %d", r.sequence, s.before))
		case r.sequence > s.passed: // nats-server too ignores a record that repeats a sequence within its block
			return r, nil
		}
	}
	return nil, nil
}

// holds reports whether the stream still has the message seq, which is in a block.
func (s *StreamReader) holds(seq uint64) (bool, error) {
	if s.index != nil && (s.exact || seq <= s.index.state.LastSeq) {
		if err := s.checkGap(seq); err != nil {
			return false, err
		}
		if held, err := s.index.nextHeld(seq); err != nil || held != seq {
			return false, err
		}
	}
	if s.exact {
		return true, nil
	}
	deleted, err := s.tombstones.has(seq)
	return !deleted, err
}

// checkGap fails if an exact index lists a message after the last one that was read, and before end.
func (s *StreamReader) checkGap(end uint64) error {
	if !s.exact {
		return nil
	}
	return s.checkListed(s.passed+1, end)
}

// checkListed fails if the index lists a message from start on and before end. The caller knows that no block has one.
func (s *StreamReader) checkListed(start, end uint64) error {
	held, err := s.index.nextHeld(start)
	if err != nil || held == 0 || held >= end {
		return err
	}
	name := path.Join(path.Dir(s.index.name), fmt.Sprintf("%d.blk", s.index.entry.block))
	return inFile(name, fmt.Errorf("the file is missing or incomplete: index.db lists message %d in it", held))
}

func (s *StreamReader) finish() error {
	if err := s.checkGap(maxSequence + 1); err != nil {
		return err
	}
	s.Close()
	s.tally.settle(&s.stream.State)
	return io.EOF
}
