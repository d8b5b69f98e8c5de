package jetstream

import (
	"slices"

	"petiole/internal/jetstream/service"
	"petiole/internal/nats/access/accounts"
)

// rearrangement lists the streams whose subscriptions do not follow their configurations yet. It holds
// their names by account.
type rearrangement map[string][]string

func (r rearrangement) add(id accounts.StreamID) {
	if !slices.Contains(r[id.Account], id.Name) {
		r[id.Account] = append(r[id.Account], id.Name)
	}
}

// Rearrange lets fn move subjects among capture streams in any number of steps, through the Placer that
// it gets, and without donors. Meanwhile each message goes where it went before. Then the broker
// switches all streams of an account at once.
//
// The configurations must never overlap, so a stream gives subjects up before another takes them. After a
// crash in between, the next start captures them again.
func (p Placer) Rearrange(fn func(Placer)) error {
	a, changed := p.a, rearrangement{}
	fn(Placer{a, changed})
	if len(changed) == 0 {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	defer a.watchers.changed()
	for account, names := range changed {
		var intakes []*service.Intake
		for _, name := range names {
			if _, svc, err := a.streams.serving(account, name); err == nil { // an offline stream subscribes after its repair
				intakes = append(intakes, svc.Intake)
			}
		}
		service.Switch(intakes)
	}
	return a.awaitStored()
}
