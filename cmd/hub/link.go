package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"

	"petiole/hub/devices"
	book "petiole/hub/edges"
	"petiole/internal/accounts"
	"petiole/internal/admin"
	"petiole/internal/app"
	"petiole/internal/jetstream"
	"petiole/internal/monitor"
	"petiole/sync/frame"
	"petiole/sync/link"
)

// edges is the hub's end of all links.
type edges struct {
	*link.Hub
	node    *app.Node
	invited *devices.Book
	scope   scope
	unwatch func()
	untune  func()
}

var (
	_ app.Reviewer  = edges{}
	_ monitor.Edges = edges{}
)

// startLink listens for edges.
func startLink(n *app.Node) (app.Link, error) {
	c := n.Config()
	if c.Edges == nil {
		return nil, nil
	}
	if n.Engine == nil {
		return nil, app.Exit(app.ExitConfig, fmt.Errorf("edges: a hub keeps what edges export in JetStream, which is off: leave jetstream on"))
	}
	port := c.Edges.Port
	if port < 0 {
		port = 0 // the system chooses
	}
	lc := link.HubConfig{
		Listen: net.JoinHostPort(c.Edges.Host, strconv.Itoa(port)),
		Name:   n.Broker.Name(),
		ID:     n.Broker.ID(),
		TLS:    link.ServerTLS{Dir: c.JetStream.StoreDir},

		Clustered: clusterNode(n) != nil,
	}
	if t := c.Edges.TLS; t != nil {
		lc.TLS.CertFile, lc.TLS.KeyFile = t.CertFile, t.KeyFile
	}
	for _, u := range c.Edges.Users {
		if u.Nkey != "" {
			lc.NKeys = append(lc.NKeys, link.NKey{Public: u.Nkey, Account: u.Account, Streams: u.Streams})
		} else {
			lc.Users = append(lc.Users, link.User{Name: u.User, Password: u.Password, Account: u.Account, Streams: u.Streams})
		}
	}
	var credentials func(context.Context, *link.Pass) (*link.Grant, error)
	if c.Operator != nil {
		credentials = login(n.Broker)
	}
	sink, invited, err := openStores(n)
	if err != nil {
		return nil, app.Exit(app.ExitStorage, err)
	}
	var countOlder func(link.Seniority) int
	if lc.Clustered {
		countOlder = clusterNode(n).Edges.CountOlder
	}
	hub, err := link.NewHub(link.HubOptions{
		Config:     lc,
		Sink:       book.Guard(sink),
		Login:      credentials,
		Devices:    invited.Edges(),
		Admit:      admit(n.Engine, n.FindAccount),
		Limits:     n.EdgeLimits,
		CountOlder: countOlder,
		Observe:    n.ObserveEdge,
		Answer:     n.AnswerEdge,
		Software:   app.Version,
		Log:        n.Log,
	})
	if err != nil {
		return nil, app.Exit(app.ExitConfig, fmt.Errorf("edges: %w", err))
	}
	if err := hub.Start(); err != nil {
		return nil, app.ListenError(lc.Listen, "edges { listen }", err)
	}
	if !lc.Clustered && len(c.Edges.Users) == 0 && c.Operator == nil && len(invited.List()) == 0 {
		n.Log.Info("no edge may connect yet: `hub invite NAME` lets one in")
	}
	e := edges{Hub: hub, node: n, invited: invited}
	if e.scope, err = e.openScope(); err != nil {
		hub.Close()
		return nil, app.Exit(app.ExitConfig, fmt.Errorf("edges { advertise }: %w", err))
	}
	e.unwatch, e.untune = watchLogins(n.Broker, hub), tuneGC(hub.Links)
	return e, nil
}

// admit refuses edges whose account has no JetStream. An account that is not there is looked for
// by find first: those of an operator come when they are needed.
func admit(e *jetstream.Engine, find func(account string)) func(*link.Identity) error {
	return func(id *link.Identity) error {
		account := cmp.Or(id.Account, accounts.Global)
		if !e.Serves(account) {
			find(account)
		}
		if e.Serves(account) {
			return nil
		}
		return &frame.Error{Code: frame.CodeDenied, Text: fmt.Sprintf(
			"account %q of the hub has no JetStream; it has to get that there, and this edge keeps its messages until then", account)}
	}
}

// Describe implements app.Link.
func (e edges) Describe(st *admin.Status) {
	s := e.Status()
	st.Edges = &s
}

// Close implements app.Link.
func (e edges) Close(ctx context.Context) error {
	e.unwatch()
	e.untune()
	return app.CloseWithin(ctx, "link to the edges", func() error {
		e.scope.Close() // while the edges are connected: that is how they are known again
		defer e.invited.Close()
		return e.Hub.Close()
	})
}
