package ingest

import (
	"bytes"
	"slices"
	"sync/atomic"

	"petiole/internal/jetstream/command"
	"petiole/sync/frame"
)

// reservedPrefix begins the keys of the headers that only the hub sets in exported messages.
const reservedPrefix = "Petiole-"

// reserved reports whether a header line has such a key. Some clients ignore case and blanks in
// keys, or end lines at a bare CR, so this function does too.
func reserved(line []byte) bool {
	for part := range bytes.SplitSeq(line, []byte("\r")) {
		part = bytes.TrimSpace(part)
		if len(part) >= len(reservedPrefix) && bytes.EqualFold(part[:len(reservedPrefix)], []byte(reservedPrefix)) {
			return true
		}
	}
	return false
}

func hasReserved(m command.IngestMsg) bool {
	for line := range bytes.Lines(m.Header) {
		if reserved(line) {
			return true
		}
	}
	return false
}

// withoutReserved returns a new header block without the reserved lines, or nil if nothing remains.
func withoutReserved(header []byte) (kept []byte) {
	const version = "NATS/1.0\r\n"
	for line := range bytes.Lines(header) {
		if !reserved(line) {
			kept = append(kept, line...)
		} else if kept == nil { // the first line
			kept = []byte(version)
		}
	}
	if string(kept) == version+"\r\n" {
		return nil
	}
	return kept
}

// writeStripped stores a batch without its reserved headers.
//
// The chain covers what the edge sent, and a stream that takes only the start of a command computes
// the chain of that start. So each changed message ends a command.
func (x *export) writeStripped(rest command.Ingest, done func(frame.Position, error)) error {
	var failed atomic.Pointer[error] // the first failure, which makes the later commands fail too
	note := func(_ frame.Position, err error) {
		if err != nil {
			failed.CompareAndSwap(nil, &err)
		}
	}
	for failed.Load() == nil {
		part := cutStripped(&rest)
		if part == nil {
			return x.write(&rest, func(pos frame.Position, err error) {
				if first := failed.Load(); first != nil {
					err = *first
				}
				done(pos, err)
			})
		}
		if err := x.write(part, note); err != nil {
			return err
		}
	}
	return *failed.Load()
}

// cutStripped strips the first message that has reserved headers, and moves everything up to it
// into a new command. It returns nil if rest needs no further cut.
func cutStripped(rest *command.Ingest) *command.Ingest {
	i := slices.IndexFunc(rest.Msgs, hasReserved)
	if i < 0 {
		return nil
	}
	m := &rest.Msgs[i]
	chain := rest.ChainAt(m.Seq)
	m.Header = withoutReserved(m.Header)
	if m.Seq == rest.Through {
		return nil
	}
	gaps := 0
	for gaps < len(rest.Gaps) && rest.Gaps[gaps].First < m.Seq {
		gaps++
	}
	part := *rest
	part.Through, part.Chain, part.Msgs, part.Gaps = m.Seq, chain, rest.Msgs[:i+1], rest.Gaps[:gaps]
	rest.First, rest.PrevChain, rest.Msgs, rest.Gaps = m.Seq+1, chain, rest.Msgs[i+1:], rest.Gaps[gaps:]
	return &part
}
