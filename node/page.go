package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/internal/base/network"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/nats/broker"
	"petiole/node/ops/page"
)

// maxPageSources bounds the sources on the page of an edge, which a browser fetches every few seconds.
const maxPageSources = 200

// page returns the handler of the web page, with the login that cfg requires.
func (n *Node) page(cfg *config.Config) *page.Handler {
	var login page.Login
	public, commands := cfg.HTTP.Login == config.LoginNever, n.remoteCommands()
	if !public || commands != nil {
		login = pageAuthorizer{n, public}
	}
	local := cfg.HTTP.Login == config.LoginAuto && network.IsLoopback(cfg.HTTP.Host)
	streams := rates{}
	var rename func([]byte) []byte
	if IsPackaged() {
		rename = prefixCommands
	}
	return page.New(page.Options{
		Unready: n.unready, Login: login, Reloads: n.reloads.Load, Public: public, Local: local, Commands: commands, Rename: rename, Log: n.Log,
		Inventory: n.hooks.Inventory,
		Report: func() (fleet.Report, bool) {
			s := n.survey(n.mqttTotals())
			r := s.report
			if !s.linked {
				r.Time, r.Hub = time.Now(), n.describeStandalone(&streams)
				if n.Config().Uplink == nil && s.status.LeafNodes == nil {
					r.Hub.Standalone = n.program.Program.String()
				}
			}
			r.Hub.Sinks = s.status.Sinks
			if m := s.status.MQTT; m != nil {
				r.Hub.Bridges = m.Bridges
			}
			if link := n.uplink.Load(); link != nil && link.Sources != nil {
				r.Sources = new(link.Sources().Limit(maxPageSources))
			}
			for i := range r.Edges {
				r.Edges[i].DropDetails()
			}
			if r.Uplink != nil {
				link := &r.Uplink.Edges[0]
				link.DropDetails()
				link.Node, r.Conditions = s.status.LinkLeader, r.Conditions.WithoutDetails()
			}
			return r, s.linked
		},
	})
}

// unready returns an error while the node is starting or stopping, and nil otherwise.
func (n *Node) unready() error {
	switch {
	case n.leaving.Load() != nil:
		return fmt.Errorf("%s is stopping", n.program.Program)
	case n.Ready() == 0:
		return fmt.Errorf("%s is starting: it is recovering its store", n.program.Program)
	}
	return nil
}

// describeStandalone describes a server that has no link, with all its streams.
func (n *Node) describeStandalone(r *rates) fleet.Hub {
	h := n.Hub()
	if n.Engine != nil {
		for _, s := range n.Engine.Streams() {
			st := s.DurableState()
			h.Streams = append(h.Streams, fleet.Stream{
				Account: displayAccount(s.Account()), Name: s.Name(), Msgs: st.Msgs, Bytes: st.Bytes, Rate: r.of(s.Account()+" "+s.Name(), st.Last, time.Now()),
			})
		}
	}
	return h
}

// pageAuthorizer decides who may view the web page. Visitors log in with NATS credentials. They must
// be users of the system account, or of the global account if there is no system account, and must
// be allowed to subscribe to everything. A hub also admits its admins and viewers.
type pageAuthorizer struct {
	n         *Node
	staffOnly bool // the page is public, so no other user needs a login
}

// Ways implements [page.Login].
func (o pageAuthorizer) Ways() (w page.Ways) {
	if !o.staffOnly {
		w = o.clientWays()
	}
	w.Password = w.Password || len(o.n.Config().Staff()) > 0
	return w
}

// clientWays returns the kinds of NATS credentials that admit some user.
func (o pageAuthorizer) clientWays() page.Ways {
	cfg := o.n.Config()
	switch {
	case cfg.Operator != nil: // in operator mode, only an auth callout service can check a password: the one of the default_sentinel user's account
		return page.Ways{File: true, Password: cfg.Operator.Sentinel != ""}
	case cfg.Auth.Callout != nil:
		return page.Ways{Password: true, Token: true, File: true}
	}
	opts := brokerOptions(cfg)
	w := page.Ways{Token: cfg.Auth.Token != "" && o.checkUser(nil) == nil}
	for i := range opts.Users {
		u := &opts.Users[i]
		if opts.NoAuthUser != "" && opts.NoAuthUser == u.Name+u.NKey || o.checkUser(u) != nil {
			continue
		}
		w.File = w.File || u.NKey != ""
		hasPassword := u.Password != "" || len(u.Passwords) > 0
		w.Password = w.Password || hasPassword && (cfg.TLS == nil || !cfg.TLS.Map)
	}
	return w
}

// serverEvents are the subjects on which a server publishes the information that the page shows.
const serverEvents = "$SYS.SERVER.>"

// checkUser returns why a user may not view the page, or nil. A nil user stands for a token login.
func (o pageAuthorizer) checkUser(u *broker.User) error {
	if u == nil {
		u = &broker.User{}
	}
	system := o.n.Config().SystemAccount
	all, _ := u.Permissions.MaySubscribe(">")
	_, events := u.Permissions.MaySubscribe(serverEvents)
	switch account := cmp.Or(u.Account, broker.GlobalAccount); {
	case account != cmp.Or(system, broker.GlobalAccount) && system != "":
		return page.RefusalError("This page is for users of the system account.")
	case account != cmp.Or(system, broker.GlobalAccount):
		return page.RefusalError("This page is for users of the system account, and there is none: name one with system_account.")
	case !all:
		return page.RefusalError("This page is for users who may subscribe to everything.")
	case !events:
		return page.RefusalError("This page is for users to whom nothing in " + serverEvents + " is denied.")
	}
	return nil
}

// Admit implements [page.Login].
func (o pageAuthorizer) Admit(ctx context.Context, c *page.Credentials) (*page.Visitor, error) {
	if v := o.admitStaff(c); v != nil {
		return v, nil
	}
	if c.Staff {
		return nil, errNotStaff
	}
	if o.staffOnly || o.wouldDisclose(c.User) {
		return nil, broker.ErrNotAuthorized
	}
	l := &broker.Login{
		User: c.User, Password: c.Password, Token: c.Token, NKey: c.NKey, JWT: c.JWT, Signature: c.Signature, Nonce: c.Nonce,
		Name: "web page", ConnType: broker.ConnStandard, IP: c.IP,
	}
	adm, err := o.identify(ctx, l)
	if err != nil {
		return nil, err
	}
	v := &page.Visitor{Name: "with the token"}
	if adm.User != nil {
		v.Name = cmp.Or(adm.Label, adm.User.Name, adm.User.NKey)
	}
	v.Recheck = func(ctx context.Context) bool {
		l.Admitted = adm
		next, err := o.identify(ctx, l)
		if err == nil {
			adm = next
		}
		return err == nil
	}
	return v, nil
}

// Lists implements [page.Login].
func (o pageAuthorizer) Lists(user string) bool {
	_, isStaff := o.n.Config().FindStaff(user)
	return isStaff || o.n.Broker.ListsUser(user)
}

// errSentinel refuses a viewer of the page who was admitted only as the default_sentinel user. That
// user needs no credentials, so the login proves nothing.
var errSentinel = errors.New("user and password were not checked: the account of default_sentinel has no authorization service")

func (o pageAuthorizer) identify(ctx context.Context, l *broker.Login) (*broker.Admission, error) {
	adm, err := o.n.Broker.Identify(ctx, l)
	if err != nil {
		return nil, err
	}
	if op := o.n.Config().Operator; op != nil && adm.JWT != "" && adm.JWT == op.Sentinel {
		return nil, errSentinel
	}
	return adm, o.checkUser(adm.User)
}
