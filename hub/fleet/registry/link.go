package registry

import (
	"encoding/json"

	"petiole/internal/fleet/plan"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// Edges returns the registry as the interface that the hub's link listener uses.
func (r *Registry) Edges() auth.Devices { return edges{r} }

type edges struct{ b *Registry }

// Find implements [auth.Devices].
func (e edges) Find(key string) (*auth.Invited, error) { return e.find(auth.Hello{Key: key}) }

// Admit implements [auth.Devices].
func (e edges) Admit(h auth.Hello) (*auth.Invited, error) {
	defer e.b.noteHello(h)
	return e.find(h)
}

func (e edges) find(h auth.Hello) (*auth.Invited, error) {
	d, err := e.b.state.Load().admit(h, e.b.now())
	if d == nil { // catch up with the cluster and look again, because the device may have just joined at another node
		current := e.b.CatchUp()
		switch d, err = e.b.state.Load().admit(h, e.b.now()); {
		case d != nil || current:
		case err == nil:
			return nil, frame.ErrIsolated
		default: // this node's registry may be outdated, so return a temporary error that makes the edge try the other nodes
			return nil, &frame.Error{Code: frame.CodeBusy, Text: "this node reaches no majority of its cluster; as far as it knows, " + err.Error()}
		}
	}
	if d == nil || err != nil {
		return nil, err
	}
	i := &auth.Invited{
		Name: d.Name, Token: d.Token, Account: d.Account, Streams: d.Streams, Exports: plan.WithUnreduced(d.Exports),
		Rights: d.Plan.Rights(d.Extra), Plan: new(d.Plan), Outdated: d.Outdated(), Backlogs: d.Backlogs,
	}
	i.Permit = func(key, value string) string { return e.b.Permit(i.Name, key, value) }
	if len(d.Former) > 0 {
		i.Swap = auth.Swap{Joined: d.Joined, Old: d.Key != h.Key}
	}
	if d.Key == h.Key {
		i.Swap.Away = d.Away
	}
	s := e.b.state.Load() // a later state has all the secrets of an earlier one
	if !d.holds(h.Key) {
		i.Plan, i.CollectUntil = d.collectedPlan(), d.Collection.Until
		i.Rights, i.Outdated = i.Plan.Rights(plan.Rights{Read: d.Extra.Read}), false
	} else {
		i.Secrets = s.secrets
	}
	i.Plan.Clients = i.Plan.Clients.Following(s.removed[d.Name])
	return i, nil
}

// Join implements [auth.Devices].
func (e edges) Join(key, secret string, site bool) ([]byte, error) {
	w, err := e.b.join(key, secret, site)
	if err != nil {
		return nil, err
	}
	return json.Marshal(w)
}
