package stream

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// An edge's message is plain if no setting or limit of the stream concerns it, so that ingestMsg would only store it.
// Nearly all are. They reach the store in runs, which saves a lock and a lookup for each.

const runLength = 256

var runs = sync.Pool{New: func() any { return new([runLength]storage.Message) }}

// ingestPlain stores a batch up to its first message that is not plain, and returns that message's index.
func (m *Machine) ingestPlain(c *command.Ingest, a *command.Annotator, r *Result) (n int, _ error) {
	cfg := &m.cfg
	judgesEach := m.firstRules() || m.transform != nil || cfg.Bucket() != "" || cfg.Retention == api.InterestPolicy || cfg.MaxMsgSize >= 0 || cfg.MaxMsgsPer > 0
	if judgesEach || !m.stamps(&c.Annotation) {
		return 0, nil
	}
	room := runs.Get().(*[runLength]storage.Message)
	defer runs.Put(room)
	defer clear(room[:min(len(c.Msgs), runLength)])
	for part := range slices.Chunk(c.Msgs, runLength) {
		run := m.plainRun(room[:len(part)], c, a, part)
		if err := m.store.AppendAll(run); err != nil {
			return n, fmt.Errorf("storing an edge's messages: %w", err)
		}
		for i := range run {
			r.Seq = cmp.Or(r.Seq, run[i].Seq)
			m.appended(&run[i], m.ages.now, 0)
		}
		if n += len(run); len(run) < len(part) {
			break
		}
	}
	return n, nil
}

// plainRun fills run with the messages of sent, and cuts it before the first that is not plain.
func (m *Machine) plainRun(run []storage.Message, c *command.Ingest, a *command.Annotator, sent []command.IngestMsg) []storage.Message {
	st, cfg := m.store.State(), &m.cfg
	at, checked := m.lastTime, ""
	for i := range sent {
		msg := &run[i]
		at = max(c.Arrival.Timestamp(sent[i].Time), at)
		msg.Seq, msg.Time, msg.Data = 0, at, sent[i].Data
		if !a.Stamp(msg, &sent[i], len(sent)-i) {
			return run[:i]
		}
		if msg.Subject != checked && (len(msg.Subject) > storage.MaxSubject || storage.HasWildcard(msg.Subject)) {
			return run[:i]
		}
		checked, st.Msgs, st.Bytes = msg.Subject, st.Msgs+1, st.Bytes+msg.Size()
		if cfg.MaxMsgs > 0 && st.Msgs > uint64(cfg.MaxMsgs) || cfg.MaxBytes > 0 && st.Bytes > uint64(cfg.MaxBytes) {
			return run[:i]
		}
	}
	return run
}
