package uplink

import (
	"cmp"
	"fmt"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/node/deliver"
	"petiole/node/ops/admin"
	"petiole/node/ops/why"
	"petiole/sync/live"
)

// startDeliverers makes the deliverers and the dispatchers follow the imports. They also run without a link.
func (u *Uplink) startDeliverers() {
	if u.node.Engine == nil {
		return
	}
	apply := u.node.Deliverers.Apply
	if u.site != nil {
		apply = u.site.Deliver
	}
	u.followSettings(func(s *plan.Settings) {
		var specs []deliver.Spec
		for _, im := range s.Imports {
			if im.Deliver {
				specs = append(specs, u.deliverSpec(s, im))
			}
		}
		apply(specs)
		u.node.Dispatchers.Apply(u.dispatcherSpecs(s))
	})
}

// deliverSpec gives an import's messages the checks of a `down` entry.
func (u *Uplink) deliverSpec(s *plan.Settings, im plan.Import) deliver.Spec {
	acc := u.node.Engine.BrokerAccount(cmp.Or(s.Account, accounts.Global))
	mayAim := func(subj []byte) bool { return live.HubMayAim(s, u.copies.current.Load(), acc, subj) }
	return deliver.Spec{
		Stream: accounts.StreamID{Account: acc.Name(), Name: im.Stream}, Subjects: []string{im.Bound()}, Prefix: im.Prefix, Edge: u.nameAtHub(""),
		Check: func(cfg *api.StreamConfig) error {
			if reason := s.DeniesDelivery(im); reason != "" {
				return fmt.Errorf("%s; narrow the import's filter", reason)
			}
			return im.CheckDelivery(cmp.Or(cfg.Import, &api.Import{}).Subjects, s.Live)
		},
		// The edges of a site may import the message in turn.
		OnlyHere: func(subj string) bool { return u.site == nil && im.Addresses(u.nameAtHub(""), subj) },
		Denies:   func(subj []byte) bool { return s.WithholdsDelivery(im, u.copies.current.Load(), subj) },
		Confine:  func(header []byte) []byte { return live.ConfineResponse(header, mayAim) },
	}
}

// deliverSteps returns a step for each import that delivers subj, which may have the prefix or not.
func (u *Uplink) deliverSteps(subj string) (steps []admin.Step) {
	for _, d := range u.node.Deliverers.Status() {
		if st, ok := u.node.Engine.StreamOf(cmp.Or(d.Account, accounts.Global), d.Stream); u.site != nil && (!ok || !st.SharedConfig().MirrorsHub()) {
			continue // it delivers the exports of the site's edges
		}
		if prefixed := d.Prefix + "." + subj; d.Prefix != "" && !subject.Matches(d.Prefix+".>", subj) {
			steps = append(steps, why.DeliverSteps(&d, prefixed)...)
		} else {
			steps = append(steps, why.DeliverSteps(&d, subj)...)
		}
	}
	return steps
}
