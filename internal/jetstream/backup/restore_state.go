package backup

import (
	"context"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/service"
)

// loadState gives the hidden stream the state that its messages do not show. Petiole's own backup has
// all of it. For nats-server's files, the state comes from several places.
func (r *Restore) loadState(ctx context.Context, loader *service.Loader, from *natsformat.Stream) error {
	now := command.Restore{Last: r.hidden.Replica().Store.State().Last, Time: time.Now().UnixNano()}
	saved, err := openState(from.Extra(natsformat.ExtraState))
	if err != nil {
		return err
	}
	if saved == nil {
		for part := range splitState(r.natsState(loader, from, now)) {
			if err := loader.AddState(ctx, part); err != nil {
				return err
			}
		}
		return nil
	}
	// An origin that the backup's state does not know was added to the configuration afterwards.
	guessed := &command.LoadedState{Copies: loader.Positions(nil)}
	for part := range splitState(guessed) {
		if err := loader.AddState(ctx, part); err != nil {
			return err
		}
	}
	for {
		part, err := saved.next()
		if part == nil {
			return err
		}
		if l := part.Lineage; l != nil {
			newest := &l.Restores[len(l.Restores)-1]
			newest.Last, newest.Time = now.Last, now.Time
			l.Recoveries, l.Steps = nil, nil
			l.Consumers = r.formerConsumers(l.Consumers, saved)
			if saved.name != r.cfg.Name || saved.account != r.acc.Name() {
				for i := range l.Restores {
					l.Restores[i].UID = [16]byte{}
				}
			}
		}
		if r.cfg.Retention != api.WorkQueuePolicy {
			part.Consumed = nil
		}
		if err := loader.AddState(ctx, part); err != nil {
			return err
		}
	}
}

// noteSteps completes the lineage of a restored copy, once the hidden stream has all its positions.
func (r *Restore) noteSteps(ctx context.Context, loader *service.Loader) error {
	to := r.hidden.Replica()
	to.Lock()
	l := *to.Machine.Lineage()
	l.Steps = to.Machine.Copies().Steps()
	to.Unlock()
	if len(l.Restores) == 0 || len(l.Steps) == 0 {
		return nil
	}
	return loader.AddState(ctx, &command.LoadedState{Lineage: &l})
}

// formerConsumers decides what becomes of the consumers through which the stream in a backup read its
// origins. That stream may still run elsewhere, and must then keep them.
func (r *Restore) formerConsumers(list []command.FormerConsumer, saved *savedState) (own []command.FormerConsumer) {
	names := map[string]string{}
	for _, c := range list {
		names[c.Key] = c.Name
	}
	for _, src := range r.cfg.Origins() {
		c := command.FormerConsumer{Key: src.Key(), Name: names[src.Key()], Fate: command.Keep}
		// Beside its origin, no other stream has this name. Elsewhere only a domain and an account show
		// that this stream takes the place of the former one.
		switch {
		case c.Name == "" || src.Consumer != nil:
			continue
		case saved.name != r.cfg.Name:
		case src.External == nil:
			c.Fate = command.Reuse
		case saved.domain != "" && saved.domain == r.o.Domain && saved.account == r.acc.Name():
			c.Fate = command.Retire
		}
		own = append(own, c)
	}
	return own
}

// natsState returns the state of a stream in a store or a backup of nats-server.
func (r *Restore) natsState(loader *service.Loader, from *natsformat.Stream, now command.Restore) *command.LoadedState {
	l := &command.Lineage{}
	if !from.Created.IsZero() {
		l.Identity = api.ShortHash(from.Created.UTC().Format(time.RFC3339Nano))
	}
	if l.Identity != "" && !from.Current {
		now.Identity = l.Identity
		l.Restores = []command.Restore{now}
	}
	s := &command.LoadedState{Lineage: l, Copies: loader.Positions(from)}
	for _, src := range r.cfg.Origins() {
		c := command.FormerConsumer{Key: src.Key(), Name: origin.NATSConsumerName(r.cfg, src, r.acc.Name(), r.o.Domain), Fate: command.Reuse}
		switch {
		case src.Consumer != nil:
			continue
		case src.External == nil:
		case !from.Current:
			c.Fate = command.Keep
		case slices.ContainsFunc(s.Copies, func(at command.LoadedCopy) bool { return at.Key == c.Key }):
			c.Fate = command.Retire // a store may be imported in many places; without a position only the consumer knows what is copied
		}
		l.Consumers = append(l.Consumers, c)
	}
	for i := range s.Copies {
		c := &s.Copies[i]
		named := slices.ContainsFunc(r.cfg.Origins(), func(src *api.StreamSource) bool { return src.Consumer != nil && src.Key() == c.Key })
		if l.Consumer(c.Key).Fate == command.Reuse || named && from.Current { // that consumer repeats what the stream had not acknowledged
			c.Position.Newest = command.CopyPoint{Seq: c.Position.Through, Time: command.UnknownTime}
		}
	}
	if from.Current {
		s.SchedulesFrom = min(max(from.SchedulesFrom, 1), now.Last+1)
	}
	for _, a := range from.Schedules {
		s.Schedules = append(s.Schedules, command.LoadedSchedule{Seq: a.Sequence, Due: a.Due})
	}
	return s
}
