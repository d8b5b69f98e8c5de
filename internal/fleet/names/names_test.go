package names

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const account, shop = "A", "store-1"

func login(holder string, use Use) Claim {
	return Claim{Account: account, Name: shop, Kind: Login, Use: use, Holder: holder, Label: holder, User: "u"}
}

func invited(holder string, use Use, since int64) Claim {
	return Claim{Account: account, Name: shop, Kind: Invited, Use: use, Holder: holder, Label: shop, Since: since}
}

func TestWhoGivesWay(t *testing.T) {
	with := func(c Claim, edit func(*Claim)) Claim { edit(&c); return c }
	offline := func(c Claim) Claim { return with(c, func(c *Claim) { c.Offline = true }) }
	leaf := func(holder string) Claim { return with(login(holder, Domain), func(c *Claim) { c.Kind = LeafNode }) }
	south := func(c Claim) Claim { return with(c, func(c *Claim) { c.Cluster = "south" }) }
	for name, c := range map[string]struct {
		first, second Claim
		loser         string
	}{
		"two logins":               {login("a", Domain), login("b", Domain), "second"},
		"different uses":           {login("a", Domain), login("b", Commands), ""},
		"one device":               {login("a", Domain), login("a", Domain), ""},
		"a restart":                {offline(login("a", Domain)), login("b", Domain), "second"},
		"new hardware":             {offline(login("a", Domain)), with(login("b", Domain), func(c *Claim) { c.Label = "a" }), ""},
		"invited later":            {login("a", Commands), invited("b", 0, 0), "first"},
		"invited, unreachable":     {login("a", Commands), offline(south(invited("b", 0, 0))), "first"},
		"a leaf node, then manage": {leaf("a"), invited("b", Domain, 0), "first"},
		"a leaf node, no manage":   {leaf("a"), invited("b", Commands, 0), ""},
		"a leaf node, then login":  {leaf("a"), login("b", Domain), "second"},
		"a leaf node has left":     {offline(leaf("a")), login("b", Domain), ""},
		"two leaf nodes":           {leaf("a"), leaf("b"), ""},
		"two clusters":             {invited("a", 0, 0), south(invited("b", 0, 0)), "second"},
		"a cluster is gone":        {offline(south(invited("a", 0, 0))), invited("b", 0, 0), ""},
		"one of two is down":       {with(offline(south(invited("a", 0, 0))), func(c *Claim) { c.Until = 3 }), invited("b", 0, 0), "second"},
		"an unused token":          {invited("a", 0, 0), with(south(invited("b", 0, 0)), func(c *Claim) { c.Label = "other" }), ""},
	} {
		c.first.Since, c.second.Since = 1, 2
		loser := ""
		if beats(&c.second, &c.first) {
			loser += "first"
		}
		if beats(&c.first, &c.second) {
			loser += "second"
		}
		if loser != c.loser {
			t.Errorf("%s: the loser is %q, want %q", name, loser, c.loser)
		}
	}
}

// follow copies the claims of from into to, until the returned function is called.
func follow(t *testing.T, to, from *Directory, src ClaimOrigin) (cut func()) {
	ctx, cancel := context.WithCancel(t.Context())
	scope := OwnClaims
	if src.Cluster != "" {
		scope = ClusterClaims
	}
	go func() {
		for cursor := (Cursor{}); ; {
			c, err := from.Await(ctx, scope, cursor)
			if err != nil {
				to.Lose(src)
				return
			}
			to.Apply(src, c)
			cursor = c.Cursor
		}
	}()
	return cancel
}

func directory(t *testing.T, cluster string) *Directory {
	d := New(cluster)
	t.Cleanup(d.Close)
	return d
}

func expect(t *testing.T, l *Lease, rival string) {
	t.Helper()
	time.Sleep(time.Second)
	got := ""
	if c := l.Rival(); c != nil {
		got = c.Holder
	}
	if got != rival {
		t.Errorf("the lease gives way to %q, want %q", got, rival)
	}
}

func TestHolderKeepsItsNameWhileItMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, far := directory(t, "north"), directory(t, "north"), directory(t, "south")
		cut := follow(t, b, a, ClaimOrigin{Node: "a"})
		follow(t, far, b, ClaimOrigin{Cluster: "north"})
		follow(t, b, far, ClaimOrigin{Cluster: "south"})
		expect(t, a.Acquire(login("first", Domain), nil), "")
		second := far.Acquire(login("second", Domain), nil)
		expect(t, second, "first")
		if got := b.Conflicts(); len(got) != 1 || !strings.Contains(got[0], `"first"`) || !strings.Contains(got[0], `"second" (second) of cluster "south"`) {
			t.Errorf("conflicts: %q", got)
		}

		cut() // node a fails
		expect(t, second, "first")
		first := b.Acquire(login("first", Domain), nil)
		time.Sleep(2 * Hold)
		expect(t, first, "")
		expect(t, second, "first")

		first.Disconnect()
		time.Sleep(Hold - time.Minute)
		expect(t, second, "first")
		time.Sleep(2 * time.Minute)
		expect(t, second, "")
		if got := far.Conflicts(); len(got) > 0 {
			t.Errorf("conflicts: %q", got)
		}
	})
}

func TestEdgeReturnsWithAnotherName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := directory(t, "")
		first := d.Acquire(login("first", Domain), nil)
		expect(t, first, "")
		second := d.Acquire(login("second", Domain), nil)
		first.Disconnect()
		d.Acquire(Claim{Account: account, Name: "first", Kind: Connection, Holder: "first"}, nil)
		expect(t, second, "first")
		time.Sleep(settle + sweepInterval)
		expect(t, second, "")
	})
}

func TestNewerConnectionWinsWhateverTheClocksSay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, c := directory(t, ""), Claim{Account: account, Name: "key", Kind: Connection, Holder: "key"}
		ahead := c
		ahead.Since = time.Now().Add(time.Hour).UnixNano()
		d.Apply(ClaimOrigin{Node: "b"}, &Changes{Put: map[string]Claim{"1": ahead}})
		older := d.Acquire(c, nil)
		expect(t, older, "")
		newer := d.Acquire(c, nil)
		expect(t, older, "key")
		newer.Disconnect()
		expect(t, older, "")
		if got := d.Conflicts(); len(got) > 0 {
			t.Errorf("conflicts: %q", got)
		}
	})
}

func TestLinkedElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, c := directory(t, "south"), Claim{Account: account, Name: "key", Kind: Connection, Holder: "key"}
		d.Acquire(c, nil)
		if d.LinkedElsewhere(account, "key") {
			t.Error("a connection to this cluster counts")
		}
		c.Cluster = "north"
		d.Apply(ClaimOrigin{Cluster: "north"}, &Changes{Put: map[string]Claim{"1": c}})
		if !d.LinkedElsewhere(account, "key") {
			t.Error("a connection to another cluster does not count")
		}
	})
}

func TestClaimsOutlastARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk []byte
		start := func() *Directory {
			d := directory(t, "north")
			if err := d.Persist(disk, func(doc []byte) { disk = doc }); err != nil {
				t.Fatal(err)
			}
			return d
		}
		d, far := start(), invited("far", 0, 1)
		far.Name, far.Cluster = "store-2", "south"
		uninvited := login("far login", Domain)
		uninvited.Cluster = "south"
		d.Apply(ClaimOrigin{Cluster: "south"}, &Changes{Put: map[string]Claim{"1": far, "2": uninvited}})
		expect(t, d.Acquire(login("first", Commands), nil), "")
		d.Close()

		d = start()
		expect(t, d.Acquire(login("a later one", Commands), nil), "first")
		expect(t, d.Acquire(login("another one", Domain), nil), "far login")
		expect(t, d.Acquire(login("first", Commands), nil), "")
		if !d.Invited(account, "store-2") || d.InvitedElsewhere(far) != "" {
			t.Error("an unreachable cluster's name must be reserved, but free for an invitation")
		}
	})
}

func TestTwoClustersInviteOneName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		north, south := directory(t, "north"), directory(t, "south")
		north.SetInvited([]Claim{invited("n", Commands, 1)})
		south.SetInvited([]Claim{invited("s", Commands, 2)})
		follow(t, north, south, ClaimOrigin{Cluster: "south"})
		follow(t, south, north, ClaimOrigin{Cluster: "north"})
		synctest.Wait()
		for _, c := range []struct {
			at            *Directory
			from, subject string
			foreign       bool
		}{
			{north, "south", "store-1.cmd", true},
			{south, "north", "$JS.store-1.API.INFO", true},
			{north, "west", "store-1.cmd", false},
			{south, "west", "store-1.cmd", true},
			{south, "north", "store-10.cmd", false},
		} {
			if got := c.at.Foreign(account, c.from, []byte(c.subject)); got != c.foreign {
				t.Errorf("%s from %s is foreign in %s: %t", c.subject, c.from, c.at.cluster, got)
			}
		}
		if len(north.Conflicts()) != 1 || len(south.Conflicts()) != 1 {
			t.Errorf("conflicts: %q, %q", north.Conflicts(), south.Conflicts())
		}
		south.SetInvited(nil)
		synctest.Wait()
		if len(north.Conflicts()) > 0 || north.Foreign(account, "south", []byte("store-1.cmd")) || south.InvitedElsewhere(invited("s", 0, 0)) != "north" {
			t.Error("the revocation does not settle the conflict")
		}
	})
}

// A reader that has missed forgotten deletions gets all claims again.
// An invited edge whose own file has manage claims its domain on its connection, with the rank of its join.
func TestInvitedEdgeClaimsItsDomainLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		north, south := directory(t, "north"), directory(t, "south")
		north.SetInvited([]Claim{invited("n", Commands, 1)})
		south.SetInvited([]Claim{invited("s", Commands, 2)})
		follow(t, north, south, ClaimOrigin{Cluster: "south"})
		c := login("leaf", Domain)
		c.Kind = LeafNode
		leaf := north.Acquire(c, nil)
		expect(t, leaf, "")
		edge := north.Acquire(invited("n", Domain, 0), nil)
		expect(t, edge, "")
		expect(t, leaf, "n")
		edge.Disconnect()
		expect(t, leaf, "")
	})
}

func TestDeletionsAreBounded(t *testing.T) {
	d, reader, src := directory(t, ""), directory(t, ""), ClaimOrigin{Node: "a"}
	gone := d.Acquire(login("gone", Domain), nil)
	c, _ := d.changesAfter(OwnClaims, Cursor{})
	reader.Apply(src, c)
	gone.Release()
	for i := range 5 * minTombstones {
		d.Acquire(login(fmt.Sprint(i), Domain), nil).Release()
	}
	c, _ = d.changesAfter(OwnClaims, c.Cursor)
	reader.Apply(src, c)
	if len(d.entries) > minTombstones+1 || d.order.Len() != len(d.entries) || len(reader.byName) > 0 {
		t.Errorf("%d entries remain, %d in the feed, and the reader has %d names", len(d.entries), d.order.Len(), len(reader.byName))
	}
}

func TestLinks(t *testing.T) {
	d := New("hub")
	defer d.Close()
	want := func(states string) {
		t.Helper()
		if got, _ := d.Links("A"); fmt.Sprint(got) != states {
			t.Errorf("the states are %v, want %s", got, states)
		}
	}
	d.SetInvited([]Claim{{Account: "A", Name: "leeds", Kind: Invited, Holder: "L"}})
	namesake, before, after := d.Link("A", "leeds", "X"), d.Link("A", "york", "Y"), d.Link("A", "york", "Y")
	before.Release()
	want("map[leeds:false york:true]")
	namesake.Release()
	after.Release()
	leeds := d.Link("A", "leeds", "L")
	want("map[leeds:true york:false]")
	d.SetInvited(nil)
	leeds.Release()
	want("map[york:false]")
}
