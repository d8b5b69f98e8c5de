package jetstream

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"

	"golang.org/x/time/rate"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/history"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// This file has the methods through which package mqtt stores and reads retained messages.

// retainedPageBytes is the size after which a page of retained messages ends.
const retainedPageBytes = 1 << 20

// retainedState is what the streams of retained messages of all accounts share.
type retainedState struct {
	maxBytes atomic.Int64
	missed   atomic.Uint64 // see Unretained
	warnings rate.Sometimes
}

// SetMaxRetained sets the limit on the bytes of each account's retained messages. 0 means the
// default. A stream adopts the limit with its next message.
func (e *Engine) SetMaxRetained(bytes int64) { e.retainedState.maxBytes.Store(bytes) }

// Retain makes m the retained message of its subject, or clears the subject if m has no data. It
// creates the account's stream if necessary, and does not keep m. It settles part, which may be nil.
// The caller must hold no lock. If part is set, the caller must start the commit, as the broker does
// after it has run a handler.
func (e *Engine) Retain(account string, m *mqttsession.Message, part *broker.Part) {
	s, svc, err := e.retained(account)
	if err == nil && s == nil && len(m.Data) == 0 {
		part.Stored()
		return
	}
	if cfg := mqttsession.RetainedConfig(e.retainedState.maxBytes.Load()); err == nil && (s == nil || s.SharedConfig().MaxBytes != cfg.MaxBytes) {
		if _, err = e.EnsureMQTTStream(account, cfg); err == nil {
			_, svc, err = e.retained(account)
		}
	}
	subject := m.Subject
	lost := func(why error) { e.NotRetained(account, subject, why) }
	switch err = cmp.Or[error](err, api.ErrStreamNotFound); {
	case svc != nil:
		svc.Retainer.Put(m, part, lost)
	case part != nil:
		part.Fail(broker.RetryLater, err.Error())
	default:
		lost(err)
	}
}

// NotRetained counts and logs a message that was not retained, and whose publisher awaits no answer.
func (e *Engine) NotRetained(account, subject string, why error) {
	e.retainedState.missed.Add(1)
	e.retainedState.warnings.Do(func() {
		e.log.Warn("an MQTT message at QoS 0 was delivered but not retained; check max_retained_store and the status, or publish at QoS 1",
			"account", account, "subject", subject, "reason", why)
	})
}

// Unretained returns the number of calls of [Engine.NotRetained].
func (e *Engine) Unretained() uint64 { return e.retainedState.missed.Load() }

// retained returns the account's stream of retained messages and its service. Both are nil, without
// an error, if the account has no such stream.
func (e *Engine) retained(account string) (*Stream, *service.Service, error) {
	s, ok := e.StreamOf(account, api.MQTTRetained)
	if !ok {
		if _, offline := e.OfflineSpec(account, api.MQTTRetained); offline {
			return nil, nil, fmt.Errorf("the stream %s is offline; see the server's status", api.MQTTRetained)
		}
		return nil, nil, nil
	}
	switch svc := s.serving(); {
	case svc == nil:
		return nil, nil, api.ErrClusterNotAvail
	case svc.Retainer == nil:
		return nil, nil, fmt.Errorf("a client has created a stream named %s, which MQTT needs; delete it", api.MQTTRetained)
	default:
		return s, svc, nil
	}
}

// ReadRetained returns one page of the account's retained messages. It skips expired ones. A message
// that is replaced after the first page is not in later ones: the subscriber gets its successor live.
func (e *Engine) ReadRetained(account string, q mqttsession.RetainedQuery) (page mqttsession.RetainedPage, err error) {
	s, svc, err := e.retained(account)
	if s == nil {
		return page, err
	}
	if q.Through == 0 {
		if err := svc.Retainer.Await(); err != nil {
			return page, err
		}
		q.Through = s.State().Last
		if q.Fence {
			svc.Retainer.Fence.Store(q.Through)
		}
	}
	release, err := s.replica.Pin()
	if err != nil {
		return page, err
	}
	defer release()
	if q.Locate {
		page = s.locateRetained(q.Since)
	}
	for size := 0; q.After < q.Through; {
		if len(page.Messages) >= q.Max || size >= retainedPageBytes {
			page.Next = &q
			break
		}
		m, err := s.replica.Store.LoadNext(storage.Filter{Patterns: q.Subjects}, q.After+1)
		if seq, damaged := storage.Damaged(err); damaged && seq > q.After && !s.Replicated() {
			q.After = seq // The engine repairs the stream, and reports the loss.
			continue
		}
		if errors.Is(err, storage.ErrEOF) || err == nil && m.Seq > q.Through {
			break
		}
		if err != nil {
			return mqttsession.RetainedPage{}, err
		}
		q.After = m.Seq
		size += len(m.Subject) + len(m.Header) + len(m.Data)
		if found, ok := s.retainedMessage(&m); ok {
			page.Messages = append(page.Messages, found)
		}
	}
	return page, nil
}

// locateRetained answers [mqttsession.RetainedQuery.Locate].
func (s *Stream) locateRetained(since mqttsession.RetainedPoint) (page mqttsession.RetainedPage) {
	s.replica.Lock()
	st, epochs := s.replica.Store.State(), s.replica.Machine.Copies().Epochs("")
	s.replica.Unlock()
	if len(epochs) > 0 && st.Last > 0 {
		page.Mark = mqttsession.RetainedPoint{Epoch: epochs[len(epochs)-1].ID, Place: st.Last, Time: st.LastTime}
	}
	if since.Epoch == 0 {
		return page
	}
	shared := history.Shared(history.Seen{{Epoch: since.Epoch, Through: since.Place}}, epochs, st.Last)
	page.Forked, page.Fork = shared.Through < since.Place, shared.Through
	if !shared.Related { // the mark's epoch began after the backup
		page.Fork = s.replica.Store.SeqAtTime(since.Time+1) - 1
	}
	return page
}

// retainedMessage converts a stored message. It reports false if the message has expired.
func (s *Stream) retainedMessage(m *storage.Message) (mqttsession.RetainedMessage, bool) {
	found := mqttsession.RetainedMessage{Place: m.Seq, Stored: m.Time, Subject: m.Subject, Header: m.Header, Data: m.Data}
	if reply, ok := wire.HeaderValue(m.Header, mqttsession.HeaderReply); ok {
		found.Reply, found.Header = string(reply), wire.WithoutHeader(nil, m.Header, mqttsession.HeaderReply)
	}
	life := stream.TTL(s.replica.Config(), m.Header)
	if life == 0 {
		return found, true
	}
	found.Header = wire.WithoutHeader(nil, found.Header, stream.HeaderTTL)
	now := s.clock().Aged(s.clock().Now())
	s.replica.Lock()
	defer s.replica.Unlock()
	found.Waited = s.replica.Machine.Age(m, now)
	return found, found.Waited < life
}
