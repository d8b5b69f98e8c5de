package scenario_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	hublogs "petiole/hub/logs"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/testkit/effort"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/auth"
	"petiole/sync/logs"
	"petiole/test/scenario"
)

func joinWith(s *scenario.Site, h *scenario.Machine, name, settings string) *scenario.Machine {
	edge := s.Edge(settings, name)
	token, err := h.Invite(name, registry.Rights{Streams: []string{"S"}})
	s.Must("invite "+name, err)
	s.Must("join as "+name, edge.Join(token))
	return edge
}

// awaitLog returns a log once it contains a text.
func awaitLog(s *scenario.Site, h *scenario.Machine, q fleet.LogRequest, want string) (log fleet.Log) {
	s.T.Helper()
	s.Await(fmt.Sprintf("find %q by %+v at %s", want, q, h.Name), func() error {
		log = fleet.Log{}
		err := h.Do(admin.LogsCommand, q, &log)
		if err == nil && !strings.Contains(fmt.Sprint(log), want) {
			err = fmt.Errorf("the log is %v", log)
		}
		return err
	})
	return log
}

// filesWith returns the files of a store that contain a text.
func filesWith(s *scenario.Site, m *scenario.Machine, text string) (names []string) {
	s.Must("search the store", filepath.WalkDir(m.Disk.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || d.Name() == "ballast" {
			return err
		}
		content, err := os.ReadFile(path)
		if strings.Contains(string(content), text) {
			names = append(names, m.Disk.Rel(path))
		}
		return err
	}))
	return names
}

// Nothing that is planted reaches the hub, and the rest reaches none of its clients.
func TestLogsKeepSecrets(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		const users = `authorization { users: [{user: till, password: PLANTED-1, permissions: {publish: "pos.>"}}] }` + "\n"
		h := s.Hubs("accounts { SYS { users: [{user: sys, password: x}] } }\nsystem_account: SYS", "hub")[0]
		overheard := make(chan *nats.Msg, 10000)
		for _, nc := range []*nats.Conn{s.Connect(h), s.Connect(h, nats.UserInfo("sys", "x"))} {
			_, err := nc.ChanSubscribe(">", overheard)
			s.Must("listen at the hub", err)
		}
		for _, c := range []struct{ name, link, subject string }{
			{"open", "logs: true", "x.PLANTED-1.eyJPLANTEDPLANTED.e30"},
			{"strict", `logs: true, deny: "hr.>"`, "hr.PLANTED"},
			{"silent", "", "PLANTED"},
		} {
			edge := joinWith(s, h, c.name, users+"link { "+c.link+" }")
			till := s.Connect(edge, nats.UserInfo("till", "PLANTED-1"), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
			s.Must("publish", errors.Join(till.Publish(c.subject, nil), till.Flush()))
			edge.Node().Log.Error("a failure", "error", errors.New(`cannot parse CONNECT {"auth_token":"PLANTED-2"`), "url", "nats://u:PLANTED-3@h")
			edge.Configure(`authorization { timeout: "PLANTED-4" }`, "")
			if edge.Reload() == nil {
				s.T.Error("an invalid file is accepted")
			}
			edge.Configure(`authorization { "PLANTED-5" }`, "")
			if err := edge.Do(node.ReloadCommand, nil, &node.ReloadResult{}); !strings.Contains(fmt.Sprint(err), "PLANTED-5") {
				s.T.Errorf("the command's caller gets %v", err)
			}
		}
		time.Sleep(2 * time.Minute)
		for _, q := range []fleet.LogRequest{{Edge: "open"}, {Edge: "open", Kept: true}, {Edge: "strict"}, {Edge: "strict", Kept: true}} {
			if log := fmt.Sprint(awaitLog(s, h, q, "violates its permissions")); strings.Contains(log, "PLANTED") || !strings.Contains(log, "a failure") {
				s.T.Error(log)
			}
		}
		if err := h.Do(admin.LogsCommand, fleet.LogRequest{Edge: "silent"}, &fleet.Log{}); err == nil || !strings.Contains(err.Error(), "edge allow --logs") {
			s.T.Errorf("without consent: %v", err)
		}
		awaitLog(s, h, fleet.LogRequest{Edge: "silent", Kept: true}, logs.NoConsent)
		awaitLog(s, h, fleet.LogRequest{Edge: "strict", Kept: true}, "only messages and numbers")
		for len(overheard) > 0 {
			if m := <-overheard; strings.Contains(string(m.Data), "violates") {
				s.T.Errorf("a client has got %s", m.Data)
			}
		}
		h.Stop() // all streams are now in their files
		if found := filesWith(s, h, "PLANTED"); len(found) > 0 {
			s.T.Errorf("the hub has a secret in %v", found)
		}
		if found := filesWith(s, h, "violates"); len(found) != 2 || strings.Count(fmt.Sprint(found), hublogs.Dir) != 2 {
			s.T.Errorf("the lines of two edges are in %v; clients and edges can read streams", found)
		}
	})
}

func TestLogsInACluster(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hubs := s.Hubs("", "a", "b", "c")
		s.Await("found the cluster", func() error { _, err := hubs[0].Invite("other", registry.Rights{Streams: []string{"S"}}); return err })
		edge, kept := joinWith(s, hubs[0], "shop", "link { logs: true }"), fleet.LogRequest{Edge: "shop", Kept: true}
		for i := range 400 {
			edge.Node().Log.Info("counted", "i", i)
		}
		for _, h := range hubs {
			if l := awaitLog(s, h, fleet.LogRequest{Edge: "shop", Lines: 300}, "i=399").Lines; len(l) != 300 || l[299].Seq != l[0].Seq+299 {
				s.T.Errorf("%s has fetched %d lines", h.Name, len(l))
			}
		}

		s.Cut(edge, hubs...)
		edge.Node().Log.Warn("during the cut")
		time.Sleep(5 * time.Second)
		edge.PowerCut()
		s.Net.Heal()
		edge.Start()
		awaitLog(s, hubs[0], kept, "during the cut")
		edge.Disk.Fill()
		edge.Node().Log.Error("on a full disk")
		time.Sleep(5 * time.Second)
		edge.PowerCut()

		token, err := hubs[0].Replace("shop")
		s.Must("replace", err)
		s.Must("join", s.Edge("", "spare").Join(token))
		hubs[0].PowerCut()
		hubs[1].PowerCut()
		if log := awaitLog(s, hubs[2], kept, "on a full disk"); strings.Count(fmt.Sprint(log), "during the cut") != 1 || strings.Count(fmt.Sprint(log.Notes), "cannot be read") != 2 {
			s.T.Errorf("the last node has %v", log)
		}
	})
}

// TCP's bytes do not vary from run to run, as QUIC's do.
func TestBytesOfLogs(t *testing.T) {
	effort.Long(t)
	scenario.Run(t, 1, func(s *scenario.Site) {
		h := s.Hubs("", "hub")[0]
		const link = `link { carrier: tcp, keepalive: "55s", logs: %t }`
		edges := []*scenario.Machine{joinWith(s, h, "shop-0", fmt.Sprintf(link, false)), joinWith(s, h, "shop-1", fmt.Sprintf(link, true))}
		onLine := func(m *scenario.Machine) int64 { return s.Net.Bytes(m.Name, h.Name) + s.Net.Bytes(h.Name, m.Name) }
		extra := func(during func()) int64 {
			without, with := onLine(edges[0]), onLine(edges[1])
			during()
			without, with = onLine(edges[0])-without, onLine(edges[1])-with
			s.T.Logf("%d bytes without logs, %d with", without, with)
			return with - without
		}
		time.Sleep(90 * time.Second)
		if n := extra(func() { time.Sleep(11 * time.Minute) }); n > 0 {
			s.T.Errorf("logs cost an idle link %d bytes", n)
		}
		n := extra(func() {
			for i := range 600 {
				for _, edge := range edges {
					if i%200 == 199 {
						edge.Stop()
						edge.Start()
					}
				}
				edges[1].Node().Log.Warn(fmt.Sprint("flood ", i%100), "detail", fmt.Sprintf("%x", s.Rand.Perm(20)))
				time.Sleep(time.Second)
			}
		})
		if n < logs.MaxBatch || n > logs.MaxDaily {
			s.T.Errorf("a flood with restarts costs %d bytes", n)
		}
		awaitLog(s, h, fleet.LogRequest{Edge: "shop-1", Kept: true}, "unsent lines at the edge")
	})
}

func TestLogsObeyTheBudget(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		h := s.Hubs("", "hub")[0]
		const exports = "exports: [{ subjects: [s], to: S }]\n"
		edge, kept := joinWith(s, h, "shop", exports+"link { logs: true, monthly: 1MB }"), fleet.LogRequest{Edge: "shop", Kept: true}
		nc := s.Connect(edge)
		for range 1000 {
			_, err := nc.Request("s", fmt.Append(nil, s.Rand.Perm(1000)), time.Second)
			s.Must("publish", err)
		}
		time.Sleep(time.Minute)
		if err := h.Do(admin.LogsCommand, fleet.LogRequest{Edge: "shop"}, &fleet.Log{}); !strings.Contains(fmt.Sprint(err), logs.NoBudget) {
			s.T.Errorf("the command ends with %v", err)
		}
		edge.Node().Log.Warn("held back")
		time.Sleep(2 * time.Minute)
		if log := fmt.Sprint(awaitLog(s, h, kept, logs.NoBudget)); strings.Contains(log, "held back") {
			s.T.Error(log)
		}
		edge.Configure(exports+"link { logs: true }", "")
		s.Must("lift the budget", edge.Reload())
		awaitLog(s, h, kept, "held back")
	})
}

// fillLog gives an edge more recent lines than a slow line carries in time.
func fillLog(s *scenario.Site, edge *scenario.Machine) {
	for range 200 {
		edge.Node().Log.Info("long", "text", fmt.Sprint(s.Rand.Perm(250)))
	}
}

// Neither pages, nor questions for unsent lines, nor refusals can use the month up. A restart changes nothing.
func TestReadsKeepToTheirShare(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		h := s.Hubs("", "hub")[0]
		edge := joinWith(s, h, "shop", "link { logs: true, monthly: 1MB }")
		for range 3 {
			time.Sleep(time.Minute)
			fillLog(s, edge)
			var err error
			for range 200 {
				s.Must("--kept", h.Do(admin.LogsCommand, fleet.LogRequest{Edge: "shop", Kept: true}, &fleet.Log{}))
				err = h.Do(admin.LogsCommand, fleet.LogRequest{Edge: "shop"}, &fleet.Log{})
			}
			if !strings.Contains(fmt.Sprint(err), logs.NoShare) {
				s.T.Errorf("the command ends with %v", err)
			}
			edge.Stop()
			edge.Start()
		}
		if n := s.Net.Bytes(edge.Name, h.Name) + s.Net.Bytes(h.Name, edge.Name); n > 130_000 { // with five handshakes
			s.T.Errorf("%d bytes have crossed", n)
		}
	})
}

func TestFetchCostsOnlyItsLines(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		h := s.Hubs("", "hub")[0]
		edge := joinWith(s, h, "shop", "link { logs: true, monthly: 1MB }")
		time.Sleep(time.Minute)
		fillLog(s, edge)
		fetch := func(lines int) error {
			return h.Do(admin.LogsCommand, fleet.LogRequest{Edge: "shop", Lines: lines}, &fleet.Log{})
		}
		for range 20 {
			s.Must("fetch one line", fetch(1))
		}
		_ = fetch(1000) // it uses the share up, and may get a part
		if fetch(1) == nil {
			s.T.Error("the share is not used up")
		}
		edge.Configure("link { logs: true, monthly: 1GB }", "")
		s.Must("raise the budget", edge.Reload())
		time.Sleep(time.Minute)
		s.Must("fetch with the new budget", fetch(1))
	})
}

func TestSlowFetchNamesTheRate(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		h := s.Hubs("", "hub")[0]
		edge := joinWith(s, h, "shop", `link { logs: true, rate: "32kbit/s" }`)
		time.Sleep(time.Minute)
		fillLog(s, edge)
		var recent, kept fleet.Log
		fetched := make(chan error)
		go func() { fetched <- h.Do(admin.LogsCommand, fleet.LogRequest{Edge: "shop", Lines: 1000}, &recent) }()
		time.Sleep(9 * time.Second)
		s.Must("--kept", h.Do(admin.LogsCommand, fleet.LogRequest{Edge: "shop", Kept: true}, &kept))
		s.Must("fetch", <-fetched)
		if notes := fmt.Sprint(recent.Notes, kept.Notes); !strings.Contains(notes, "`rate`") || strings.Contains(notes, "monthly") || strings.Contains(notes, "share") {
			s.T.Error(notes)
		}
	})
}

func TestEndsOfConsent(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		h, other := s.Hubs("", "hub")[0], s.Hubs("", "other")[0]
		edge := joinWith(s, h, "shop", "link { logs: true }")
		check := func(after string, want bool) {
			if got := edge.Node().Status().SharesLog; got != want {
				s.T.Errorf("after %s, the consent is %t", after, got)
			}
		}
		edge.Configure("server_tags: [new]", "")
		if edge.Reload() == nil {
			s.T.Error("the edit needs no restart")
		}
		check("a refused reload", false)

		edge.Configure("", "")
		s.Must("consent", os.WriteFile(filepath.Join(edge.Disk.Dir, config.LinkFile), []byte("link { logs: true }"), 0o600))
		token, err := h.Replace("shop")
		s.Must("join again", errors.Join(err, edge.Join(token)))
		check("joining the same hub", true)
		for range 2 {
			h.Stop()
			for _, name := range []string{auth.HubCertFile, auth.HubKeyFile} {
				s.Must("rotate the certificate", h.Disk.Remove(filepath.Join(h.Disk.Dir, name)))
			}
			h.Start()
			time.Sleep(time.Minute)
		}
		token, err = h.Replace("shop")
		s.Must("join again", errors.Join(err, edge.Join(token)))
		check("two rotations", true)
		token, err = other.Invite("shop", registry.Rights{Streams: []string{"S"}})
		s.Must("join another hub", errors.Join(err, edge.Join(token)))
		check("joining another hub", false)
	})
}
