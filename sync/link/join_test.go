package link

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"petiole/internal/fleet/invite"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// completeness log is a registry of one invited edge.
type book struct {
	mu     sync.Mutex
	secret string
	edge   string // device key of the edge that has joined
	who    auth.Invited
	why    error // if set, the reason to refuse it
	joins  int
}

func (b *book) Find(edge string) (*auth.Invited, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if edge != b.edge {
		return nil, nil
	}
	if b.why != nil {
		return nil, b.why
	}
	who := b.who
	return &who, nil
}

func (b *book) Admit(h auth.Hello) (*auth.Invited, error) { return b.Find(h.Key) }

func (b *book) Join(edge, secret string, _ bool) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if secret != b.secret || b.edge != "" && b.edge != edge {
		return nil, &frame.Error{Code: frame.CodeAuth, Text: "no such invitation"}
	}
	b.edge = edge
	b.joins++
	return []byte("welcome"), nil
}

func (b *book) set(fn func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	fn()
}

// invite restarts the hub with one unused invitation.
func (r *rig) invite(t *testing.T) *book {
	b := &book{secret: "s3cret", who: auth.Invited{Name: "store-1", Streams: []string{"PLANT"}, Permit: func(key, value string) string { return "add " + value + " to " + key }}}
	r.prepareHub(t, func(o *HubOptions) { o.Devices = b })
	return b
}

func (r *rig) join(t *testing.T, secret string, mod func(*JoinOptions)) ([]byte, error) {
	o := JoinOptions{
		URLs: []string{r.url()}, TLS: auth.ClientTLS{Pinned: r.hub.Fingerprint()}, Device: r.device, Secret: secret, Timing: quick, Transport: r.net,
	}
	if mod != nil {
		mod(&o)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Patience)
	defer cancel()
	return Join(ctx, o)
}

func isInvited(b *book, key string) bool {
	who, _ := b.Find(key)
	return who != nil
}

func TestJoin(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		b := r.invite(t)
		_, err := r.join(t, "guess", nil)
		var fe *frame.Error
		if !errors.As(err, &fe) || fe.Code != frame.CodeAuth || fe.Text != "no such invitation" {
			t.Fatalf("a wrong secret: %v", err)
		}
		_, err = r.join(t, "s3cret", func(o *JoinOptions) { o.Software = "0.8.0" })
		if key, _ := r.device.PublicKey(); frame.CodeOf(err) != frame.CodeVersion || isInvited(b, key) {
			t.Fatalf("an old edge: %v", err)
		}
		for range 2 { // the second join simulates a retry after the hub's response was lost
			began := time.Now()
			if w, err := r.join(t, "s3cret", nil); err != nil || string(w) != "welcome" {
				t.Fatalf("%q, %v", w, err)
			}
			if took := time.Since(began); took >= closeWait {
				t.Errorf("the join has taken %v: it waits for the hub after the response", took)
			}
		}
		if n := len(r.hub.Status().Edges); n != 0 {
			t.Errorf("%d edges are connected that have only joined", n)
		}

		// From now on the edge logs in with its device key alone, and the hub takes its name from
		// the registry of invited edges.
		var log linktest.Log
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Auth, o.Config.Name, o.Log = auth.Login{}, "NCXY", log.Logger() })
		r.stream.AddN(10, 8)
		r.targets.WaitCount(t, "PLANT", 10)
		if st := r.hub.Status().Edges; len(st) != 1 || st[0].Name != "store-1" || st[0].User != "store-1" {
			t.Errorf("%+v", st)
		}

		// The edge stays connected while its rights change, and learns why its export stops.
		b.set(func() { b.who.Streams = []string{"OTHER"} })
		r.hub.Review()
		testwait.Until(t, "export refused", func() bool {
			// Look for the reason in the log, because the next refusal soon replaces it in the
			// status.
			return e.Status().Exports[0].Failing && log.Count("add PLANT to streams") > 0
		})
		b.set(func() { b.why = errors.New("shut out") })
		r.hub.Review()
		testwait.Until(t, "link ended", func() bool { st := e.Status(); return !st.Connected && strings.Contains(st.LastError, "shut out") })
		b.set(func() { b.who.Streams, b.why = []string{"PLANT"}, nil })
		r.stream.AddN(10, 8)
		r.targets.WaitCount(t, "PLANT", 20)

		// A join reviews only the connections that the index has for it.
		concerned := func(name, key string) int { return len(r.hub.invitedConns(name, key)) + len(r.hub.uninvitedConns()) }
		key := e.Status().EdgeID
		if byName, byKey, other := concerned("store-1", "U"), concerned("store-2", key), concerned("store-2", "U"); byName != 1 || byKey != 1 || other != 0 {
			t.Errorf("a join concerns %d connections by name, %d by key, and %d by neither", byName, byKey, other)
		}
		e.Close()
		testwait.Until(t, "index emptied", func() bool { return concerned("store-1", key) == 0 })
	})
}

// The hub acknowledges the batch that it is storing when the right to write ends. Otherwise a plan
// that changes the export's stream would put that batch into both streams.
func TestWithdrawnExportIsAcknowledged(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		b := r.invite(t)
		if _, err := r.join(t, "s3cret", nil); err != nil {
			t.Fatal(err)
		}
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Auth = auth.Login{} })
		r.stream.AddN(1, 8)
		r.targets.WaitCount(t, "PLANT", 1)
		const storing = 200 * time.Millisecond
		r.targets.Lock()
		r.targets.Delay = storing
		r.targets.Unlock()
		r.stream.AddN(1, 8)
		time.Sleep(storing / 2)
		b.set(func() { b.who.Streams = nil })
		r.hub.Review()
		r.stream.AddN(1, 8)
		testwait.Until(t, "export refused", func() bool { return e.Status().Exports[0].Failing })
		time.Sleep(2 * storing)
		if stored, acked := r.targets.Count("PLANT"), e.Status().Exports[0].Through; stored != 2 || acked != 2 {
			t.Errorf("the hub has stored %d messages and acknowledged %d, want 2 and 2", stored, acked)
		}
	})
}

// A revoked edge is refused even if the configuration still lists its key.
func TestRevokedAndListed(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		b := r.invite(t)
		key, err := r.device.PublicKey()
		if err != nil {
			t.Fatal(err)
		}
		r.prepareHub(t, func(o *HubOptions) {
			o.Devices = b
			o.Config.NKeys = []auth.NKey{{Public: key, Account: "OLD", Streams: []string{"PLANT"}}}
		})
		if _, err := r.join(t, "s3cret", nil); err != nil {
			t.Fatal(err)
		}
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Auth = auth.Login{} })
		testwait.Until(t, "linked", func() bool { return e.Status().Connected })
		if st := r.hub.Status().Edges; len(st) != 1 || st[0].Name != "store-1" || st[0].Account != "" {
			t.Errorf("%+v", st)
		}
		b.set(func() { b.why = errors.New("shut out") })
		r.hub.Review()
		testwait.Until(t, "link ended", func() bool { st := e.Status(); return !st.Connected && strings.Contains(st.LastError, "shut out") })
	})
}

// A revoked edge waits as long as the hub tells it to before it retries, instead of retrying every
// minute.
func TestShutOutWaits(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		key, err := r.device.PublicKey()
		if err != nil {
			t.Fatal(err)
		}
		b := &book{edge: key, why: &frame.Error{Code: frame.CodeAuth, Text: "shut out", RetryAfter: 3600}}
		r.prepareHub(t, func(o *HubOptions) { o.Devices = b })
		failed := make(chan struct{}, 100)
		e, err := NewEdge(EdgeOptions{
			Config: EdgeConfig{URLs: []string{r.url()}, TLS: auth.ClientTLS{Pinned: r.hub.Fingerprint()}, Timing: quick},
			Device: r.device, Sources: noExports{}, States: noExports{}, Transport: r.net,
		})
		if err != nil {
			t.Fatal(err)
		}
		e.failed = func(failure) { failed <- struct{}{} }
		e.Start()
		<-failed
		e.Close()
		if wait := time.Until(e.targets[0].next); wait < 50*time.Minute {
			t.Errorf("it asks again after %v", wait)
		}
	})
}

func TestJoinElsewhere(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		b := r.invite(t)
		_, err := r.join(t, "s3cret", func(o *JoinOptions) { o.TLS.Pinned = "sha256:" + strings.Repeat("0", 64) })
		var ce *auth.CertError
		if !errors.As(err, &ce) || b.joins != 0 {
			t.Errorf("another hub answers, and hears the secret %d times: %v", b.joins, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		r.hub.Close()
		if _, err = Join(ctx, JoinOptions{URLs: []string{r.url()}, Device: r.device, Secret: "s3cret", Timing: quick, Transport: r.net}); err == nil || !strings.Contains(err.Error(), "UDP port") {
			t.Errorf("no hub is there: %v", err)
		}
		r.startHub(t, anyPort, nil)
		if _, err := r.join(t, "s3cret", nil); err == nil || !strings.Contains(err.Error(), "takes no invitations") {
			t.Errorf("a hub without a book: %v", err)
		}
	})
}

// watermarkTargets records the prefix and origin of the latest offer for each stream.
type watermarkTargets struct {
	transfer.Targets
	watermarks sync.Map
}

type watermarks struct {
	prefix string
	origin bool
}

func (s *watermarkTargets) Open(ctx context.Context, id *auth.Identity, o *frame.Offer) (transfer.Target, error) {
	s.watermarks.Store(o.To, watermarks{o.Prefix, o.Origin})
	return s.Targets.Open(ctx, id, o)
}

func TestInvitationSetsPrefixAndOrigin(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		key, _ := r.device.PublicKey()
		b, targets := &book{edge: key, who: auth.Invited{Name: "store-1", Streams: []string{"*"}}}, &watermarkTargets{Targets: r.targets}
		cases := map[string]struct{ invited, configured, want watermarks }{
			"OTHER":    {watermarks{"store-1", true}, watermarks{"store-2", false}, watermarks{"store-1", true}},
			"NONE":     {watermarks{"store-1", false}, watermarks{}, watermarks{"store-1", false}},
			"LONGER":   {watermarks{"store-1", false}, watermarks{"store-10", true}, watermarks{"store-1", true}},
			"EXTENDED": {watermarks{"store-1", false}, watermarks{"store-1.till", false}, watermarks{"store-1.till", false}},
			"FREE":     {watermarks{}, watermarks{"any", false}, watermarks{"any", false}},
		}
		var exports []transfer.Export
		for to, c := range cases {
			b.who.Exports = append(b.who.Exports, invite.Export{To: to, Prefix: c.invited.prefix, Origin: c.invited.origin})
			exports = append(exports, transfer.Export{Stream: "READINGS", To: to, Prefix: c.configured.prefix, Origin: c.configured.origin})
		}
		r.prepareHub(t, func(o *HubOptions) { o.Devices, o.Targets = b, targets })
		r.stream.AddN(1, 8)
		r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Auth, o.Config.Exports = auth.Login{}, exports })
		for to, c := range cases {
			r.targets.WaitCount(t, to, 1)
			if got, _ := targets.watermarks.Load(to); got != c.want {
				t.Errorf("%s: %v, want %v", to, got, c.want)
			}
		}
		b.set(func() {
			b.who.Exports = []invite.Export{{To: "FREE", Prefix: "now"}}
		})
		r.hub.Review()
		testwait.Until(t, "the new prefix", func() bool { got, _ := targets.watermarks.Load("FREE"); return got == watermarks{prefix: "now"} })
	})
}
