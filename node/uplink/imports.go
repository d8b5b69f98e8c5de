package uplink

import (
	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/nats/broker"
	"petiole/sync/imports"
	"petiole/sync/transfer"
)

// importsEdge is the edge's service for imports, which are local copies of the hub's streams.
type importsEdge struct {
	*imports.Edge
	uplink   *Uplink
	unfollow func() // stops passing changes of the link settings to the service
}

// newImports returns the service that maintains the edge's imports (its copies of the hub's
// streams). The service normally deletes imports that are no longer configured. It keeps them if
// the edge starts with neither a configuration file nor a plan from the hub.
func (u *Uplink) newImports(c *config.Config, write jetstream.ImportWriter, states imports.StateStore, exports []transfer.Export) importsEdge {
	var sent []imports.Export
	for _, x := range exports {
		if !plan.Summarises(x.Reduce) {
			sent = append(sent, imports.Export{Account: x.Account, Stream: x.Stream, To: x.To, Prefix: x.Prefix})
		}
	}
	return importsEdge{uplink: u, Edge: imports.NewEdge(imports.EdgeOptions{
		Engine: u.node.Engine, KeepUnlisted: c.Path == "" && c.Plan == nil, Write: write, States: states, Unsaved: u.removals,
		Exports: sent, Deliverers: u.node.Deliverers, Dispatchers: u.node.Dispatchers, AwaitExported: u.awaitExported,
		ServerID: u.node.Broker.ID(), Mirrors: u.mirrors(), Log: u.node.Log,
	})}
}

// mirrors returns nil unless the node holds a cluster's link.
func (u *Uplink) mirrors() imports.Mirrors {
	if home := u.home(); home != nil {
		return home.Mirrors()
	}
	return nil
}

func (i importsEdge) close() {
	i.unfollow()
	i.Close()
	i.uplink.removals = i.Unsaved()
}

// problems names the imports whose writes circle through a remote, and those whose readers skip messages.
func (i importsEdge) problems() (list health.List) {
	for _, st := range i.Status() {
		if !st.SwitchedAt.IsZero() {
			list.Add(health.ImportSkipped.New("the import %s has got another filter, and its readers skip %d of the older messages: "+
				"publish again those that they have not processed", st.Stream, st.Withheld).Of(health.Object{Type: "import", Name: st.Stream}).Occurred(st.Withheld, st.SwitchedAt))
		}
	}
	for _, stream := range i.Echoing() {
		list.Add(health.LeafRepeats.New("a remote leads to the hub, which stores some writes to the import %s twice, so the remote's messages are not written for 10 minutes: "+
			"remove the remote, or put the import's subjects into its deny_exports and deny_imports", stream))
	}
	return list
}

// deleteImports deletes the edge's imports (its copies of the hub's streams). It is called when no
// hub is configured, and does nothing if the edge runs without a configuration file.
func (u *Uplink) deleteImports(c *config.Config) {
	if u.shapesStreams() && c.Path != "" || u.home() != nil {
		imports.DeleteImports(imports.EdgeOptions{Engine: u.node.Engine, Mirrors: u.mirrors(), Log: u.node.Log})
	}
}

// holdImportWrites makes MQTT messages on the subjects of imports wait until release is called. While the link
// starts or stops, no handler passes them to the hub, and they would be acknowledged as if no stream wanted them.
func (u *Uplink) holdImportWrites() (release func()) {
	var held []*broker.Expectation
	if u.node.Config().MQTT != nil {
		for _, s := range u.node.Engine.Streams() {
			if im := s.SharedConfig().Import; im != nil {
				x := u.node.Engine.BrokerAccount(s.Account()).ExpectStream(broker.HubStream)
				x.Set(im.Subjects)
				held = append(held, x)
			}
		}
		if account, subjects := imports.NewImportSubjects(u.node.Config().LinkSettings(), u.node.Engine); len(subjects) > 0 {
			x := u.node.Engine.BrokerAccount(account).ExpectStream(broker.HubStream)
			x.Set(subjects)
			held = append(held, x)
		}
	}
	return func() {
		for _, x := range held {
			x.Set(nil)
		}
	}
}
