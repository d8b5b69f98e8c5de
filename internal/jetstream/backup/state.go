package backup

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"iter"
	"slices"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/stream"
)

// A backup has the state that its messages do not show as extra data:
//
//	stateFormat name domain account {length command.LoadedState}
//
// name, domain and account are those of the stream that was backed up. The first part has its lineage.
const (
	stateFormat = 1
	// maxStatePart limits the bytes of one part. The writer stays below that by the counts that follow.
	maxStatePart  = 4 << 20
	copiesPerPart = 16
	itemsPerPart  = 2048
	// maxBackupIDs and maxBackupCopies limit the memory that a restored stream needs for the IDs of
	// removed messages, and for its positions in other streams.
	maxBackupIDs    = 1 << 18
	maxBackupCopies = 1 << 15
)

var (
	errStateDamaged = errors.New("the stream's state in the backup is invalid, or a newer version has written it")
	errManyOrigins  = errors.New("the stream has had too many sources: use `storage backup`")
)

// stateOf returns the state of a stream for its backup. The caller holds the stream's lock.
func stateOf(s Source) *command.LoadedState {
	now, r := s.Clock().Now(), s.Replica()
	state := r.Machine.Backup(maxBackupIDs, now.UnixNano(), s.Clock().Aged(now))
	restores := r.Lineage.Restores[max(len(r.Lineage.Restores)+1-command.MaxRestores, 0):]
	state.Lineage = &command.Lineage{
		Identity: r.Identity(),
		Restores: append(slices.Clip(restores), command.Restore{Identity: s.ForeignIdentity(), UID: r.UID}), // the restore completes the entry
	}
	cfg := r.Config()
	for _, src := range cfg.Origins() {
		req := origin.Request{FirstUID: r.FirstUID(), Source: src, Mirror: cfg.Mirror != nil, Former: r.Lineage.Consumer(src.Key())}
		state.Lineage.Consumers = append(state.Lineage.Consumers, command.FormerConsumer{Key: src.Key(), Name: req.ConsumerName()})
	}
	return state
}

// splitState yields a stream's state in parts that each fit into a record.
func splitState(s *command.LoadedState) iter.Seq[*command.LoadedState] {
	parts := []*command.LoadedState{{
		Lineage: s.Lineage, Epochs: s.Epochs, LastID: s.LastID, SchedulesFrom: s.SchedulesFrom, Damaged: s.Damaged, DamagedTime: s.DamagedTime,
		Arrivals: s.Arrivals,
	}}
	for some := range slices.Chunk(s.Copies, copiesPerPart) {
		parts = append(parts, &command.LoadedState{Copies: some})
	}
	for some := range slices.Chunk(s.Schedules, itemsPerPart) {
		parts = append(parts, &command.LoadedState{Schedules: some})
	}
	for some := range slices.Chunk(s.IDs, itemsPerPart) {
		parts = append(parts, &command.LoadedState{IDs: some})
	}
	for some := range slices.Chunk(s.Consumed, itemsPerPart) {
		parts = append(parts, &command.LoadedState{Consumed: some})
	}
	return slices.Values(parts)
}

func encodeState(name, domain, account string, s *command.LoadedState) ([]byte, error) {
	if len(s.Copies) > maxBackupCopies || len(s.Lineage.Consumers) > maxBackupCopies {
		return nil, errManyOrigins
	}
	b := []byte{stateFormat}
	add := func(part []byte) { b = append(binary.AppendUvarint(b, uint64(len(part))), part...) }
	add([]byte(name))
	add([]byte(domain))
	add([]byte(account))
	for part := range splitState(s) {
		add(part.AppendTo(nil))
	}
	return b, nil
}

// savedState reads and checks the state in a backup, one part at a time.
type savedState struct {
	name, domain, account string
	rest                  *bufio.Reader
	parts                 int
	ids, copies           int
}

// openState returns nil if the backup has no such state.
func openState(from *io.SectionReader) (*savedState, error) {
	if from.Size() == 0 {
		return nil, nil
	}
	s := &savedState{rest: bufio.NewReader(from)}
	if format, err := s.rest.ReadByte(); err != nil || format != stateFormat {
		return nil, errStateDamaged
	}
	name, nameErr := s.field()
	domain, domainErr := s.field()
	account, accountErr := s.field()
	if nameErr != nil || domainErr != nil || accountErr != nil || s.done() {
		return nil, errStateDamaged
	}
	s.name, s.domain, s.account = string(name), string(domain), string(account)
	return s, nil
}

func (s *savedState) done() bool {
	_, err := s.rest.Peek(1)
	return errors.Is(err, io.EOF)
}

// field reads a length, and that many bytes.
func (s *savedState) field() ([]byte, error) {
	n, err := binary.ReadUvarint(s.rest)
	if err != nil || n > maxStatePart {
		return nil, errStateDamaged
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(s.rest, b); err != nil {
		return nil, errStateDamaged
	}
	return b, nil
}

// next returns the next part, or nil after the last.
func (s *savedState) next() (*command.LoadedState, error) {
	if s.done() {
		return nil, nil
	}
	b, err := s.field()
	if err != nil {
		return nil, err
	}
	r := varint.NewReader(b)
	part, first := command.ReadLoadedState(&r), s.parts == 0 // later versions may append fields
	s.parts, s.ids, s.copies = s.parts+1, s.ids+len(part.IDs), s.copies+len(part.Copies)
	switch {
	case r.Failed(), s.ids > maxBackupIDs, s.copies > maxBackupCopies, len(part.Schedules) > itemsPerPart, len(part.Consumed) > itemsPerPart,
		len(part.Arrivals) > itemsPerPart,
		first != (part.Lineage != nil), first && !plausibleLineage(part.Lineage), !first && (part.SchedulesFrom > 0 || part.Damaged > 0 || len(part.Arrivals) > 0),
		slices.ContainsFunc(part.Copies, func(c command.LoadedCopy) bool { return !plausibleCopy(&c) }):
		return nil, errStateDamaged
	}
	return part, nil
}

func plausibleLineage(l *command.Lineage) bool {
	return origin.ValidIdentity(l.Identity) && len(l.Restores) > 0 && len(l.Restores) <= command.MaxRestores && len(l.Consumers) <= maxBackupCopies &&
		!slices.ContainsFunc(l.Restores, func(r command.Restore) bool { return !origin.ValidIdentity(r.Identity) }) &&
		!slices.ContainsFunc(l.Consumers, func(c command.FormerConsumer) bool {
			return !requests.ValidName(c.Name) || !origin.IsConsumerName(c.Name)
		})
}

func plausibleCopy(c *command.LoadedCopy) bool {
	p := &c.Position
	return len(c.Key) == len(new(api.StreamSource).Key()) && origin.ValidIdentity(p.Origin) &&
		p.Stop <= command.StopWidened && max(p.Through, p.Step, p.Skipped) <= stream.MaxFirstSeq && p.Started()
}
