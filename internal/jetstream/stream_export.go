package jetstream

import (
	"fmt"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exports"
	"petiole/internal/jetstream/proposal"
	"petiole/storage"
)

// This file has the methods that an edge's exports use.

// MetaExport is the metadata key that marks a stream which the edge has created to store an
// export's subjects; see [api.MetaExport].
const MetaExport = api.MetaExport

// Hold sets an export's retention hold, which makes the stream keep messages until the hub has
// stored them. It returns when the command is applied.
func (s *Stream) Hold(h *command.Hold) error {
	if back, needed := s.rewind(h); needed {
		if err := s.Confirm(&back); err != nil {
			return err
		}
	}
	s.markDelivery(h)
	if err := proposal.Err(s.propose(h.AppendTo(nil))); err != nil {
		return fmt.Errorf("stream %q cannot keep messages for the export to %s: %w", s.Name(), h.To, err)
	}
	return nil
}

// rewind returns the record that lets a shorter keep duration apply at once to the latest delivery.
func (s *Stream) rewind(h *command.Hold) (_ command.Hold, needed bool) {
	now := s.env.clock.Aged(s.env.clock.Now())
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.replica.Machine.Holds().Rewind(h, now)
}

// Confirm updates an export's retention hold, like Hold, but does not wait for the command to be
// applied. The record is written with the next commit.
func (s *Stream) Confirm(h *command.Hold) error {
	if s.replica.Memory || s.Replicated() {
		return s.Hold(h)
	}
	s.markDelivery(h)
	var tag any
	if svc := s.serving(); svc != nil {
		tag = svc.UpkeepTag()
	}
	if err := s.env.order.ProposeLazy(s.replica.Group, tag, h.AppendTo(nil)); err != nil {
		return fmt.Errorf("stream %q: %w", s.Name(), err)
	}
	return nil
}

// markDelivery writes the current time to the log, if the export keeps messages for a period after
// the hub has stored them. That period counts from this time.
func (s *Stream) markDelivery(h *command.Hold) {
	if svc := s.serving(); svc != nil && h.Rules.Keep() > 0 {
		svc.Expiry.LogClocks()
	}
}

// DuplicateSpan returns the stream's duplicate window, and how much of it the remembered IDs cover.
func (s *Stream) DuplicateSpan() (window, span time.Duration) {
	if svc := s.serving(); svc != nil {
		return svc.Intake.DuplicateSpan()
	}
	window = s.SharedConfig().Duplicates
	return window, window
}

// PendingSubjects calls fn for each subject that has a message with a sequence above after. fn must
// not call the stream.
func (s *Stream) PendingSubjects(after uint64, fn func(subject string)) {
	s.replica.Store.Subjects("", func(subject string, st storage.SubjectState) bool {
		if st.Last > after {
			fn(subject)
		}
		return true
	})
}

// Holds returns each export's retention hold, which says how far the hub has stored the stream and
// which messages must be kept.
func (s *Stream) Holds() []command.Hold {
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.replica.Machine.Holds().List()
}

// LostBy returns how many messages the stream's limits removed before the hub had confirmed them,
// and the last such sequence. The argument to identifies the export.
func (s *Stream) LostBy(to string) (n, last uint64) {
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.replica.Machine.Holds().LostBy(to)
}

// Pending counts the messages on the given subjects whose sequence is above after, and returns the
// first of them.
func (s *Stream) Pending(subjects []string, after uint64) (n uint64, first storage.Message) {
	f := storage.Filter{Patterns: subjects}
	n = s.replica.Store.NumPending(f, after+1)
	if n == 0 {
		return 0, first
	}
	first, err := s.replica.Store.LoadNext(f, after+1)
	if seq, damaged := storage.Damaged(err); damaged { // the time of a damaged message is unknown
		first.Seq = seq
	}
	return n, first
}

// Replaces reports whether the stream can remove messages even when it is not full: because of a
// per-subject limit, a rollup or a TTL.
func (s *Stream) Replaces() bool { return s.replica.Config().Replaces() }

// Refuses reports whether the stream refuses new messages when it is full. held means that an
// export's retention hold forbids removing older messages to make room.
func (s *Stream) Refuses(held bool) bool {
	cfg := s.replica.Config()
	limited := cfg.MaxMsgs > 0 || cfg.MaxBytes > 0
	return limited && held || cfg.Discard == api.DiscardNew && (limited || cfg.MaxMsgsPer > 0)
}

// Unconsumed reports whether the stream is a work queue without consumers.
func (s *Stream) Unconsumed() bool {
	return s.replica.Config().Retention == api.WorkQueuePolicy && s.NumConsumers() == 0
}

// Keeps reports whether consumers decide which messages the stream keeps: it has interest or
// work-queue retention.
func (s *Stream) Keeps() bool { return s.replica.Config().Retention != api.LimitsPolicy }

// Opened returns the last sequence that the stream had when this process started.
func (s *Stream) Opened() uint64 { return s.env.runs.OpenedAt(s.replica.Group) }

// Runs returns how far the stream was exported during each known run of the server, from one start
// to the next. The caller owns the slice.
func (s *Stream) Runs() []exports.Run { return s.env.runs.List(s.replica.Group, s.replica.UID) }

// NoteRuns records how far the stream was exported during the listed runs of the server. Each entry
// replaces any earlier one with the same incarnation number, which identifies the run. NoteRuns
// returns when the change is durable. For a memory stream the entries are kept only in memory.
func (s *Stream) NoteRuns(list ...exports.Run) error {
	if err := s.env.runs.Note(s.replica.Group, s.replica.UID, !s.replica.Memory, list...); err != nil {
		return fmt.Errorf("saving the export history of stream %q: %w", s.Name(), err)
	}
	return nil
}
