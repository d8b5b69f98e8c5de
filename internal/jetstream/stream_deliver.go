package jetstream

import (
	"errors"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/service"
)

// This file has the methods that package deliver uses.

// DeliverInfo describes the consumer of the stream's deliverer, or returns nil.
func (s *Stream) DeliverInfo() *api.ConsumerInfo {
	if info := s.consumerInfo(api.DeliverConsumer); info != nil && info.Config.ForDeliverer() {
		return info
	}
	return nil
}

// CreateDeliverConsumer creates that consumer for the messages after a sequence. note is its [api.MetaDeliver].
func (s *Stream) CreateDeliverConsumer(after uint64, note string) error {
	s.consumersMu.Lock()
	defer s.consumersMu.Unlock()
	if taken, _ := s.consumerConfig(api.DeliverConsumer); taken != nil {
		return errors.New("a client has created the consumer " + api.DeliverConsumer + ": delete that")
	}
	return s.putDeliverConsumer(&api.ConsumerConfig{
		Name: api.DeliverConsumer, Durable: api.DeliverConsumer, Description: "the position of `deliver`",
		DeliverPolicy: api.DeliverByStartSequence, OptStartSeq: after + 1, AckPolicy: api.AckNone, MaxDeliver: -1, MaxWaiting: consumer.DefaultMaxWaiting,
	}, time.Now().UTC(), note)
}

// SetDeliverNote changes the consumer's [api.MetaDeliver].
func (s *Stream) SetDeliverNote(note string) error {
	s.consumersMu.Lock()
	defer s.consumersMu.Unlock()
	cfg, created := s.consumerConfig(api.DeliverConsumer)
	if cfg == nil {
		return api.ErrConsumerNotFound
	}
	return s.putDeliverConsumer(cfg.Clone(), created, note)
}

func (s *Stream) putDeliverConsumer(cfg *api.ConsumerConfig, created time.Time, note string) error {
	svc := s.serving()
	if svc == nil || !s.Leading() {
		return api.ErrClusterNotAvail
	}
	cfg.Metadata = map[string]string{api.MetaDeliver: note}
	return svc.Delivery.Put(cfg.Name, cfg, created)
}

// DeliverCursor returns the way to read through that consumer in this term.
func (s *Stream) DeliverCursor() (service.Cursor, error) {
	svc := s.serving()
	if svc == nil {
		return service.Cursor{}, api.ErrClusterNotAvail
	}
	return svc.Delivery.Cursor(), nil
}

// SessionRoom is [service.Sessions.Room]. It reports false unless this node leads the account's queue.
func (e *Engine) SessionRoom(account string, subjects, patterns []string) (service.Room, bool) {
	q, err := e.queue(account)
	if err != nil {
		return service.Room{}, false
	}
	return q.Room(subjects, patterns), true
}

// AbsentSession is [service.Sessions.Absent]. It returns "" unless this node leads the account's queue.
func (e *Engine) AbsentSession(account string, subjects []string) string {
	q, err := e.queue(account)
	if err != nil {
		return ""
	}
	return q.Absent(subjects)
}

// SessionInterests is [service.Sessions.Interests]. It fails if the account has a queue that this node does not lead.
func (e *Engine) SessionInterests(account string) ([]mqttsession.Interest, error) {
	switch q, err := e.queue(account); {
	case errors.Is(err, mqttsession.ErrNotFound):
		return nil, nil
	case err != nil:
		return nil, err
	default:
		return q.Interests(), nil
	}
}
