package stream

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// A client reads an object by joining all messages on the subject of its chunks, so a chunk that is
// stored twice corrupts it. But exports repeat chunks: after a restore, or when one backup has seeded
// several edges. All of these keep the chunks' sequences. So the hub stores the edge's sequence with
// each chunk, and skips a chunk that does not come after the last one on its subject.

// maxChunkMark is the most that markChunk adds to the size of a message.
const maxChunkMark = uint64(len("NATS/1.0\r\n" + command.HeaderSequence + ": 18446744073709551615\r\n\r\n"))

func isChunk(subj string) bool {
	return strings.HasPrefix(subj, "$O.") && subject.Matches("$O.*.C.*", subj) && !storage.HasWildcard(subj)
}

// guardsChunks reports whether the stream is an object store that keeps exported chunks from repeating.
func (m *Machine) guardsChunks() bool {
	return m.rules >= RulesFourth && m.cfg.AllowRollup && m.cfg.Bucket() != ""
}

// markChunk adds the edge's sequence to a chunk. It reports whether the stream has that chunk already.
func (m *Machine) markChunk(msg *storage.Message, seq uint64) (repeat bool, err error) {
	if !m.guardsChunks() || !isChunk(msg.Subject) {
		return false, nil
	}
	if _, ok := wire.HeaderValue(msg.Header, command.HeaderSequence); !ok { // the origin headers include it
		msg.Header = wire.WithHeader(nil, msg.Header, command.HeaderSequence, strconv.FormatUint(seq, 10))
	}
	last, err := m.store.LoadLast(msg.Subject, 0)
	if _, damaged := storage.Damaged(err); damaged || errors.Is(err, storage.ErrNotFound) { // trimChunks removes a repeat later
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("reading the last chunk on %q: %w", msg.Subject, err)
	}
	value, _ := wire.HeaderValue(last.Header, command.HeaderSequence)
	stored, err := strconv.ParseUint(string(value), 10, 64)
	return err == nil && seq <= stored, nil
}

// trimChunks removes an object's earlier copy if msg describes an object that has too many chunks.
// That copy was stored by an older version, or came under other sequences.
func (m *Machine) trimChunks(msg *storage.Message) error {
	if !m.guardsChunks() || !subject.Matches("$O.*.M.>", msg.Subject) {
		return nil
	}
	o, ok := api.DescribedObject(msg.Data)
	if !ok {
		return nil
	}
	chunks := m.cfg.Bucket() + "C." + o.NUID
	if s, _ := m.store.Subject(chunks); s.Msgs <= o.Chunks {
		return nil
	}
	if err := m.keepLast(chunks, o.Chunks); err != nil {
		return fmt.Errorf("removing repeated chunks on %q: %w", chunks, err)
	}
	return nil
}
