package jetstream

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// This file has the engine's part of mirrors and sources. Package service runs them.

// SetLinkFeed sets p as the provider that reads origin streams over the link between edge and hub.
// Mirrors and sources try p first. It returns [origin.ErrNotServed] for origins that must be read
// through a consumer instead. The call makes all mirrors and sources reconnect. p may be nil.
func (e *Engine) SetLinkFeed(p origin.Provider) { e.feeds.SetLink(p) }

// Domain returns the server's JetStream domain, or "".
func (e *Engine) Domain() string { return e.o.Server.Domain }

// BrokerAccount returns the broker's account with that name.
func (e *Engine) BrokerAccount(name string) *broker.Account { return e.accounts.Get(name).Account }

// Identity is [replica.Replica.Identity].
func (s *Stream) Identity() string { return s.replica.Identity() }

// CopyPosition is [replica.Replica.CopyPosition].
func (s *Stream) CopyPosition(src *api.StreamSource) command.CopyPosition {
	return s.replica.CopyPosition(src)
}

// CopyStatus describes the progress of a mirror or a source.
type CopyStatus = service.CopyStatus

// Copies describes the stream's mirror, or its sources in the order of its configuration. Only the
// leader knows their lag and errors.
func (s *Stream) Copies() []CopyStatus { return s.copies(s.replica.Config()) }

func (s *Stream) copies(cfg *api.StreamConfig) (list []CopyStatus) {
	if !cfg.IsCopy() {
		return nil
	}
	s.replica.Lock()
	defer s.replica.Unlock()
	for _, src := range cfg.Origins() {
		if svc := s.activeLocked(); svc != nil {
			list = append(list, svc.Copier.StatusLocked(src))
		} else {
			list = append(list, service.IdleStatus(src, s.replica.Machine.Copies().Position(src.Key())))
		}
	}
	return list
}

// Unused returns the number of sequences that the stream has skipped without storing a message. A
// mirror skips those that its origin lacks.
func (s *Stream) Unused() uint64 {
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.replica.Machine.Unused()
}

// describeCopies adds to info the status of the mirror or the sources that info's configuration
// lists.
func (s *Stream) describeCopies(info *api.StreamInfo) {
	for _, c := range s.copies(&info.Config) {
		if info.Config.Mirror != nil {
			info.Mirror = &c.StreamSourceInfo
		} else {
			c.Seq = c.Position.Through
			info.Sources = append(info.Sources, &c.StreamSourceInfo)
		}
	}
	slices.SortStableFunc(info.Sources, func(a, b *api.StreamSourceInfo) int { return cmp.Compare(a.Name, b.Name) })
}

// AddReader makes a copy that reads s without a consumer count for keepForCopies, until remove is called. describe
// returns the consumer that the copy would ask for now.
func (s *Stream) AddReader(describe func() *api.ConsumerConfig) (remove func()) {
	s.linkReaders.Store(&describe, nil)
	return func() { s.linkReaders.Delete(&describe) }
}

// keepForCopies prepares a limits stream for cfg, which has interest retention. It replaces the
// consumer of each connected mirror or source with a durable one, so that the stream keeps the
// messages that they have not stored yet. The caller holds consumersMu.
func (s *Stream) keepForCopies(svc *service.Service, cfg *api.StreamConfig) error {
	var direct []*api.ConsumerConfig
	s.replica.Lock()
	for _, c := range s.replica.Consumers.All() {
		if have := c.Machine.Config(); have.Direct && s.acc.Listens(have.DeliverSubject, have.DeliverGroup) {
			direct = append(direct, have)
		}
	}
	s.replica.Unlock()
	for describe := range s.linkReaders.Range {
		have := (*describe.(*func() *api.ConsumerConfig))()
		requests.AdaptToOrigin(have, nil, s.replica.Config())
		direct = append(direct, have)
	}
	for _, have := range direct {
		next := requests.DurableSuccessor(have, cfg)
		if next == nil {
			continue
		}
		if refused := consumer.Defaults(next, cfg, s.acc.ConsumerLimits(cfg.Replicas), false); refused != nil {
			return refused
		}
		if old, _ := s.consumerConfig(next.Name); old == nil {
			if err := svc.Delivery.Put(next.Name, next, time.Now().UTC()); err != nil {
				return err
			}
			s.acc.ConsumerAction(api.ConsumerCreateSubject, s.Name(), next.Name, api.ActionCreated)
		}
		// The deletion makes the mirror or source reconnect, and it then gets the durable consumer.
		if err := svc.Delivery.Delete(have.Name, time.Time{}); err != nil && !errors.Is(err, api.ErrConsumerNotFound) {
			return err
		}
	}
	return nil
}

// configOf returns a function that looks up the configuration of any of an account's streams,
// whether online or offline.
func (set *streamSet) configOf(account string) requests.Lookup {
	return func(name string) *api.StreamConfig {
		id := accounts.StreamID{Account: account, Name: name}
		if s := set.get(id); s != nil {
			return s.replica.Config()
		}
		if d := set.offline.Find(id); d != nil {
			return &d.Record.Config
		}
		return nil
	}
}

// directMirror returns a mirror on this node that answers direct gets on behalf of the named
// stream, or nil.
func (f *frontend) directMirror(account, name string) *Stream {
	s, _ := f.streams.find(account, f.mirrors.Direct(accounts.StreamID{Account: account, Name: name}))
	return s
}

// ServeFromMirror answers a direct get from a mirror of the requested stream. It reports false
// unless this node leads a mirror of that stream that has mirror_direct set and has caught up. It
// must be called from a broker handler.
func (e *Engine) ServeFromMirror(acc *tenant.Account, t *Target, m *broker.Msg) bool {
	s := e.frontend.directMirror(acc.Name(), t.Stream)
	if s != nil && len(m.Reply) > 0 {
		e.frontend.newRequest(acc, string(m.Subject), m).directFrom(s)
	}
	return s != nil
}

// Extent describes s to a mirror or a source that connects.
func (s *Stream) Extent() api.Extent {
	s.replica.Lock()
	defer s.replica.Unlock()
	cfg, st := s.replica.Config(), s.replica.Store.State()
	full := cfg.MaxMsgs > 0 && st.Msgs >= uint64(cfg.MaxMsgs) ||
		cfg.MaxBytes > 0 && st.Msgs > 0 && st.Bytes+2*st.Bytes/st.Msgs > uint64(cfg.MaxBytes)
	overflows := full && cfg.Discard == api.DiscardOld || cfg.MaxAge > 0 && cfg.Retention != api.LimitsPolicy
	shared := cfg.Retention == api.WorkQueuePolicy && len(s.replica.Consumers.Names()) > 1
	if !overflows || shared {
		return api.Extent{Next: st.Last + 1}
	}
	return api.Extent{Next: st.Last + 1, Overflow: st.First}
}

// Refilling returns an error if s is a mirror that is still catching up, and may yet get newest, the last
// message that a reader has copied from an earlier stream of its name. That reader would otherwise start over.
func (s *Stream) Refilling(newest command.CopyPoint) error {
	cfg, st := s.replica.Config(), s.State()
	if cfg.Mirror == nil || st.Last >= newest.Seq || st.Msgs > 0 && st.LastTime > newest.Time {
		return nil
	}
	if c := s.copies(cfg)[0]; cfg.Sealed || c.Position.Stop != 0 || c.Active >= 0 && c.Lag == 0 {
		return nil
	}
	return api.ErrStreamOfflineReason.With("err", "the mirror "+cfg.Name+" was created again, and has not caught up with its origin: if this lasts, see its status")
}
