package jetstream

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/service"
)

// EnsureMQTTStream returns one of the streams that the server keeps for an account's MQTT clients.
// It creates the stream from cfg, or gives it the byte limit and metadata of cfg.
func (e *Engine) EnsureMQTTStream(account string, cfg api.StreamConfig) (*Stream, error) {
	if !e.Serves(account) {
		return nil, api.ErrNotEnabledForAccount
	}
	s, err := e.EnsureStreamOf(account, cfg)
	if err != nil {
		return nil, err
	}
	have := s.replica.Config()
	if !have.IsMQTT() {
		return nil, fmt.Errorf("MQTT needs the name of the stream %q: delete that stream", cfg.Name)
	}
	metadata := maps.Clone(have.Metadata)
	maps.Copy(metadata, cfg.Metadata)
	if have.MaxBytes != cfg.MaxBytes || !maps.Equal(have.Metadata, metadata) {
		err = s.Reconfigure(func(c *api.StreamConfig) { c.MaxBytes, c.Metadata = cfg.MaxBytes, metadata })
	}
	return s, err
}

// ServeSessions returns the service for the MQTT sessions whose queues this node leads. Stored wills
// and sessions that are due wait for the first call. A later call changes the options.
func (e *Engine) ServeSessions(o mqttsession.Options) mqttsession.Service {
	e.mqtt.Store(&o)
	e.ReserveMargin()
	for account, q := range e.queues() {
		if _, err := e.EnsureMQTTStream(account, mqttsession.QueueConfig(o.Limits)); err != nil {
			e.log.Warn("the limits of MQTT sessions are not changed yet; the next connection tries again", "account", account, "err", err)
		}
		q.Wake()
	}
	return sessionService{e}
}

// ReviewSessions applies changed logins to the stored sessions of an account, or of all if account is empty.
func (e *Engine) ReviewSessions(account string) {
	for name, q := range e.queues() {
		if account == "" || name == account {
			q.Review()
		}
	}
}

// SessionStats returns the totals of the queues that this node leads, by account.
func (e *Engine) SessionStats() map[string]mqttsession.Stats {
	stats := map[string]mqttsession.Stats{}
	for account, q := range e.queues() {
		stats[account] = q.Stats()
	}
	return stats
}

// BridgeSessions describes the sessions of bridges in the queues that this node leads.
func (e *Engine) BridgeSessions() (list []mqttsession.Bridge) {
	for account, q := range e.queues() {
		for _, b := range q.Bridges() {
			b.Account = account
			list = append(list, b)
		}
	}
	return list
}

// BridgeBacklogs returns an account's queue, which this node must lead, and [mqttsession.Machine.BridgeBacklogs].
func (e *Engine) BridgeBacklogs(account string) (*Stream, map[string][]uint64, error) {
	q, err := e.queue(account)
	if err != nil {
		return nil, nil, err
	}
	s, ok := e.StreamOf(account, api.MQTTQueue)
	if !ok {
		return nil, nil, mqttsession.ErrNotFound
	}
	return s, q.BridgeBacklogs(), nil
}

// AwaitsMQTTClient reports whether [service.Sessions.AwaitsClient] holds for a queue that this node leads.
func (e *Engine) AwaitsMQTTClient() bool {
	for _, q := range e.queues() {
		if q.AwaitsClient() {
			return true
		}
	}
	return false
}

// queues returns the services of the queues that this node leads, by account.
func (e *Engine) queues() map[string]*service.Sessions {
	list := map[string]*service.Sessions{}
	for id := range e.streams.all() {
		if id.Name != api.MQTTQueue {
			continue
		}
		if q, err := e.queue(id.Account); err == nil {
			list[id.Account] = q
		}
	}
	return list
}

// queue returns the service of an account's queue. It fails with [mqttsession.ErrNotFound] if there is no
// queue.
func (e *Engine) queue(account string) (*service.Sessions, error) {
	_, svc, err := e.streams.serving(account, api.MQTTQueue)
	switch {
	case errors.Is(err, api.ErrStreamNotFound), err == nil && svc.Sessions == nil:
		return nil, mqttsession.ErrNotFound
	case err != nil:
		return nil, fmt.Errorf("%w: %w", mqttsession.ErrUnavailable, err)
	}
	return svc.Sessions, nil
}

type sessionService struct{ e *Engine }

func (s sessionService) Connect(ctx context.Context, account string, req *mqttsession.Connect, client mqttsession.Client) (mqttsession.Conn, *mqttsession.State, error) {
	if _, err := s.e.EnsureMQTTStream(account, mqttsession.QueueConfig(s.e.mqtt.Load().Limits)); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", mqttsession.ErrUnavailable, err)
	}
	q, err := s.e.queue(account)
	if errors.Is(err, mqttsession.ErrNotFound) { // the queue has just been deleted
		err = mqttsession.ErrUnavailable
	}
	if err != nil {
		return nil, nil, err
	}
	return q.Connect(ctx, req, client)
}

func (s sessionService) List(_ context.Context, account string) ([]mqttsession.Info, error) {
	switch q, err := s.e.queue(account); {
	case errors.Is(err, mqttsession.ErrNotFound):
		return nil, nil
	case err != nil:
		return nil, err
	default:
		return q.List(), nil
	}
}

func (s sessionService) Remove(ctx context.Context, account, clientID string) error {
	q, err := s.e.queue(account)
	if err != nil {
		return err
	}
	return q.Remove(ctx, clientID)
}
