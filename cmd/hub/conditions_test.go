package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/node"
	"petiole/node/uplink"
	"petiole/test/scenario"
)

// startWith starts a program whose link has the conditions that present holds.
func startWith(m *scenario.Machine, p node.Program, present *atomic.Value) {
	hooksOf := p.Hooks
	p.Hooks = func(n *node.Node) node.Hooks {
		hooks := hooksOf(n)
		hook := &hooks.StartLink
		if hooks.StartListener != nil {
			hook = &hooks.StartListener
		}
		start := *hook
		*hook = func() (*node.Link, error) {
			link, err := start()
			if link != nil {
				link.Problems = func() health.List { return present.Load().(health.List) }
			}
			return link, err
		}
		return hooks
	}
	present.Store(health.List{})
	m.SetProgram(p)
	m.Configure(`http: "0.0.0.0:8222", http_login: never`, "")
	m.Start()
}

func get(s *scenario.Site, m *scenario.Machine, path string) (status int, body string) {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return s.Net.Host("laptop").Dial(ctx, addr)
	}
	req, err := http.NewRequestWithContext(s.T.Context(), http.MethodGet, "http://"+m.Name+":8222"+path, nil)
	s.Must("request "+path, err)
	resp, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
	s.Must("get "+path, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	s.Must("read "+path, err)
	return resp.StatusCode, string(text)
}

// wantInViews looks for a condition in all views of a program. edge is its edge's name at a hub.
func wantInViews(s *scenario.Site, m *scenario.Machine, c health.Condition, edge string) {
	st, err := m.Status()
	s.Must("status", err)
	_, page := get(s, m, "/fleet.json")
	_, metrics := get(s, m, "/metrics")
	code, all := get(s, m, "/healthz/all")
	check, field := st.Troubles(), fmt.Sprintf(`"code":%q`, c.Code)
	label := edge
	if edge != "" && c.Code == health.StrangerRefused { // its name is untrusted
		label = "(refused)"
	}
	right := map[string]bool{
		"status":  st.Conditions.Has(c.Code),
		"check":   len(check) == 0 && !c.Fails() || len(check) == 1 && check[0].Code == c.Code && check[0].Severe == (c.Severity == health.Severe) && strings.Contains(check[0].Text, edge),
		"page":    strings.Contains(page, field),
		"metrics": strings.Contains(metrics, fmt.Sprintf(`petiole_condition{code=%q,edge=%q,severity=%q} 1`, c.Code, label, c.Severity)),
		"healthz": (code == http.StatusServiceUnavailable) == c.Fails() && strings.Contains(all, field) == c.Fails(),
	}
	if st.Program == "hub" {
		var table strings.Builder
		r, err := m.Edges()
		s.Must("list the edges", errors.Join(err, writeEdges(&table, &r, selection{})))
		right["hub edges"] = strings.Contains(table.String(), c.Title) == c.Fails()
	}
	for view, ok := range right {
		if !ok {
			s.T.Fatalf("%s at %s is wrong about %s of %q; the check says %v", view, m.Name, c.Code, edge, check)
		}
	}
}

func TestEveryKindInEveryView(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		var atHub, atShop atomic.Value
		office, shop := s.AddHubs("", "hub")[0], s.AddEdge("leeds")
		startWith(office, hub.Program(), &atHub)
		startWith(shop, uplink.Edge(), &atShop)
		token, err := office.Invite(shop.Name, registry.Rights{Streams: []string{"SALES"}})
		s.Must("invite", err)
		s.Must("join", shop.Join(token))
		for _, k := range health.Kinds() {
			c := k.Code.Plain()
			if c.IsEvent() {
				c = c.Occurred(1, time.Now())
			}
			atShop.Store(health.List{})
			atHub.Store(health.List{c})
			time.Sleep(15 * time.Second)
			wantInViews(s, office, c, "")

			atHub.Store(health.List{})
			atShop.Store(health.List{c})
			time.Sleep(k.After + 15*time.Second)
			wantInViews(s, shop, c, "")
			if c.Fails() {
				c.Severity = health.Warning
				wantInViews(s, office, c, shop.Name)
			}
			if c.IsEvent() {
				s.Must("acknowledge", office.AckEdges("*", k.Code))
				time.Sleep(5 * time.Second)
				wantInViews(s, office, c.AsNote(), shop.Name)
				wantInViews(s, shop, c.AsNote(), "")
			}
		}
	})
}
