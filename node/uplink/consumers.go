package uplink

import (
	"cmp"
	"fmt"
	"slices"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// An export is a way to the hub that the live link does not see. So without `manage`, a push consumer
// that the hub has created must not deliver into one. Those for the edge's own clients go on.

// stopConsumers applies that rule for the configuration c.
func (u *Uplink) stopConsumers(c *config.Config) {
	if u.node.Engine == nil {
		return
	}
	exported := map[string][]subject.Set{} // by account
	for _, x := range c.Exports {
		account := cmp.Or(x.Account, accounts.Global)
		exported[account] = append(exported[account], x.Set())
		if st, ok := u.node.Engine.StreamOf(account, x.Stream); ok {
			exported[account] = append(exported[account], st.SharedConfig().Intake())
		}
	}
	if c.LinkSettings().Manage {
		delete(exported, cmp.Or(c.Link.Account, accounts.Global))
	}
	unknown := c.HubUnknown != "" || u.checkOwnFile(c) != nil // and so are the exports
	u.node.Broker.StopHubsConsumers(func(account string, p broker.PushConsumer) bool {
		return unknown || slices.ContainsFunc(exported[account], subject.SetOf(p.To).Overlaps)
	})
}

// stoppedConsumers names the consumers that stopConsumers has stopped.
func (u *Uplink) stoppedConsumers() (list health.List) {
	var texts []string
	for _, x := range u.node.Config().Exports {
		a, _ := u.node.Broker.Lookup(cmp.Or(x.Account, accounts.Global))
		if a == nil {
			continue
		}
		for _, p := range a.PushConsumers(">") {
			if p.MadeByHub() && a.Stops(p) {
				texts = append(texts, fmt.Sprintf("push consumer %s of stream %s is stopped: the hub has created it, it delivers into an export, and `manage` is off; delete it, or switch `manage` on", p.Name, p.Stream))
			}
		}
	}
	slices.Sort(texts)
	for _, text := range slices.Compact(texts) {
		list.Add(health.ConsumerStopped.New("%s", escape.Line(text)))
	}
	return list
}
