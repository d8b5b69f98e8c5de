package replica

import (
	"fmt"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/stream"
)

// restoreSessions gives the queue of MQTT sessions its second state machine.
func (r *Replica) restoreSessions() error {
	if !mqttsession.IsQueue(r.Machine.Config()) {
		return nil
	}
	m, unreadable, err := mqttsession.Restore(mqttsession.Env{
		Store: r.Store, Remove: r.Machine.Remove, Batch: r.env.SweepSlice,
		MaxQueued: func() int { return mqttsession.MaxQueued(r.Machine.Config()) },
		MaxBytes:  r.Machine.SessionsMaxBytes,
		Screens:   func() bool { return r.Machine.Rules() >= stream.RulesFourth },
	})
	if len(unreadable) > 0 {
		r.env.Log.Error("the state of MQTT sessions cannot be read and is quarantined; their clients get new sessions", "stream", r.ID.String(), "entries", len(unreadable))
	}
	r.Sessions, r.unreadable = m, append(r.unreadable, unreadable...)
	return err
}

// executeSession applies a command of an MQTT session.
func (r *Replica) executeSession(cmd []byte, res *stream.Result) error {
	*res = stream.Result{Kind: command.KindOf(cmd)}
	if r.Sessions == nil {
		return fmt.Errorf("stream %q: %w", r.ID.Name, command.Unknown(res.Kind, "a stream's"))
	}
	stale, err := r.Sessions.Apply(cmd)
	if err != nil {
		return fmt.Errorf("stream %q: %w", r.ID.Name, err)
	}
	if stale {
		res.Err = mqttsession.ErrTakenOver
	}
	return nil
}

// notifySessions tells the sessions that the stream has applied one of its own commands.
func (r *Replica) notifySessions(cmd []byte, res *stream.Result) error {
	var stored uint64
	if command.Messages(cmd) == 1 && !res.Duplicate {
		stored = res.Seq
	}
	if err := r.Sessions.Changed(stored); err != nil {
		return fmt.Errorf("stream %q: %w", r.ID.Name, err)
	}
	return nil
}
