package jetstream

import (
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/formats"
	"petiole/internal/jetstream/ordering"
	"petiole/storage"
)

// LiftLimit ends [Options.Limit]. Call it only when the fallback will never run again. After an
// error, such as a full disk, the fallback's replay rules apply until the next call or start.
func (e *Engine) LiftLimit() error {
	e.o.Limit.Lift()
	e.applier.mu.Lock() // all streams switch between the same two records
	defer e.applier.mu.Unlock()
	if e.life.Closing() {
		return ErrClosed
	}
	if err := e.journal.RaiseRules(); err != nil {
		return err
	}
	for _, s := range e.applier.groups {
		s.replica.Lock()
		s.replica.UseLatestRules()
		s.replica.Unlock()
	}
	return nil
}

// limitedLog refuses the records that the fallback of a trial could not replay. It protects the
// store from code that forgets to ask the limit.
type limitedLog struct {
	ordering.Log
	limit *formats.Limit
}

func (l limitedLog) allows(parts [][]byte) bool {
	return l.limit.Allows(formats.OfKind(command.KindOf(parts[0])))
}

func (l limitedLog) Propose(g storage.GroupID, tag any, parts ...[]byte) error {
	if !l.allows(parts) {
		return formats.ErrOnTrial
	}
	return l.Log.Propose(g, tag, parts...)
}

func (l limitedLog) ProposeUrgent(g storage.GroupID, tag any, parts ...[]byte) error {
	if !l.allows(parts) {
		return formats.ErrOnTrial
	}
	return l.Log.ProposeUrgent(g, tag, parts...)
}

func (l limitedLog) ProposeLazy(g storage.GroupID, tag any, parts ...[]byte) error {
	if !l.allows(parts) {
		return formats.ErrOnTrial
	}
	return l.Log.ProposeLazy(g, tag, parts...)
}
