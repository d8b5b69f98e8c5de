package broker

import (
	"math/rand/v2"
	"testing"

	"petiole/internal/base/subject"
)

// route is a peer in the same process.
type route struct {
	to    *Account // the account on the other server
	sends int
	gone  bool
}

func (r *route) Forward(m *Forwarded) bool {
	r.sends++
	p := r.to.NewPublisher() // use a new publisher for each call, because relaying may send a message over this route again before Forward returns
	p.Relay(m)
	p.Flush()
	return false
}

func (*route) Await(Wait) {}

func (*route) Full() bool { return false }

func (*route) Behind() bool { return false }

func (r *route) Gone() bool { return r.gone }

// mesh makes servers that are peers of each other; routes[i][j] leads from i to j.
func mesh(t *testing.T, n int) (accounts []*Account, routes [][]*route) {
	for range n {
		s, err := New(Options{NoListen: true})
		check(t, err)
		accounts = append(accounts, s.Account())
	}
	for range n {
		to := make([]*route, n)
		for j := range to {
			to[j] = &route{to: accounts[j]}
		}
		routes = append(routes, to)
	}
	return accounts, routes
}

// TestPeers publishes at random servers of a mesh with random subscriptions. Each subscription and
// each queue group gets the message once, and no server gets more than one copy.
func TestPeers(t *testing.T) {
	const servers, rounds = 3, 300
	type sub struct {
		subject, queue string
		got            int
	}
	words := []string{"a", "b", "c"}
	r := rand.New(rand.NewPCG(3, 4))
	for round := range rounds {
		accounts, routes := mesh(t, servers)
		subs := make([]*sub, 2+r.IntN(12))
		for i := range subs {
			s := &sub{subject: words[r.IntN(3)] + "." + []string{"a", "b", "*", ">"}[r.IntN(4)], queue: []string{"", "p", "q"}[r.IntN(3)]}
			subs[i] = s
			at := r.IntN(servers)
			_, err := accounts[at].HandleQueue(s.subject, s.queue, func(*Msg) { s.got++ })
			check(t, err)
			for from := range servers {
				if from != at {
					_, err := accounts[from].SubscribePeer(routes[from][at], s.subject, s.queue)
					check(t, err)
				}
			}
		}
		for range 10 {
			subj := words[r.IntN(3)] + "." + words[r.IntN(3)]
			from := r.IntN(servers)
			accounts[from].Publish(subj, "", nil, nil)
			groups := map[string]int{}
			for _, s := range subs {
				matches := subject.Matches(s.subject, subj)
				switch {
				case s.queue != "" && matches:
					groups[s.queue] += s.got
				case s.got > 1, (s.got == 1) != matches:
					t.Fatalf("round %d: %+v got %d copies of %s", round, *s, s.got, subj)
				}
				s.got = 0
			}
			for name, n := range groups {
				if n != 1 {
					t.Fatalf("round %d: group %s got %d copies of %s", round, name, n, subj)
				}
			}
			for i := range routes {
				for j, r := range routes[i] {
					if r.sends > 1 || r.sends > 0 && i != from {
						t.Fatalf("round %d: %d copies of %s went from %d to %d, published at %d", round, r.sends, subj, i, j, from)
					}
					r.sends = 0
				}
			}
		}
	}
}

// If a queue group's members leave a server before a message arrives there, the message moves on to
// a server that has members, exactly once.
func TestMembersLeave(t *testing.T) {
	accounts, routes := mesh(t, 3)
	for _, from := range []int{0, 2} { // these servers do not know yet that server 1 has no member left
		_, err := accounts[from].SubscribePeer(routes[from][1], "work", "q")
		check(t, err)
	}
	got, others := 0, 0
	_, err := accounts[2].HandleQueue("work", "q", func(*Msg) { got++ })
	check(t, err)
	_, err = accounts[2].Handle("work", func(*Msg) { others++ })
	check(t, err)
	for from := range 2 {
		for _, queue := range []string{"", "q"} {
			_, err := accounts[from].SubscribePeer(routes[from][2], "work", queue)
			check(t, err)
		}
	}
	const n = 100
	for range n {
		accounts[0].Publish("work", "", nil, nil)
	}
	if got != n || others != n {
		t.Errorf("the group got %d, the other subscriber %d of %d messages", got, others, n)
	}
	// A server that is gone gets no messages, even before its subscriptions are closed.
	routes[0][1].gone, got = true, 0
	for range n {
		accounts[0].Publish("work", "", nil, nil)
	}
	if sent := routes[1][2].sends; got != n || sent == 0 {
		t.Errorf("the group got %d of %d messages, %d of them before by way of a server that is gone", got, n, sent)
	}
	// A message does not circle for ever when each server wrongly believes that another has a
	// member of the queue group.
	_, err = accounts[0].SubscribePeer(routes[0][1], "nobody", "q")
	check(t, err)
	_, err = accounts[1].SubscribePeer(routes[1][0], "nobody", "q")
	check(t, err)
	accounts[0].Publish("nobody", "", nil, nil)
}

// All members of a queue group are equally likely, on whichever server they are.
func TestPeersShareWork(t *testing.T) {
	accounts, routes := mesh(t, 2)
	var got [2]int
	for i, members := range []int{1, 3} {
		for m := range members {
			_, err := accounts[i].HandleQueue("work", "q", func(*Msg) { got[i]++ })
			check(t, err)
			s, err := accounts[1-i].SubscribePeer(routes[1-i][i], "work", "q")
			check(t, err)
			if i == 1 && m == 0 { // close one subscription and add it again: the closed one must not make its server more likely to be chosen
				s.Close()
				s.Close()
				_, err := accounts[0].SubscribePeer(routes[0][1], "work", "q")
				check(t, err)
			}
		}
	}
	const n = 4000
	for i := range n {
		accounts[i%2].Publish("work", "", nil, nil)
	}
	if got[0]+got[1] != n || got[0] < n/5 || got[0] > n*3/10 {
		t.Errorf("one member got %d of %d messages, three got %d", got[0], n, got[1])
	}
	if _, err := accounts[0].SubscribePeer(routes[0][1], "a..b", ""); err == nil {
		t.Error("malformed subject accepted")
	}
	if st := accounts[0].srv.Stats(); st.Subscriptions != st.Internal || st.Internal != 4 {
		t.Errorf("%d subscriptions, %d of them internal", st.Subscriptions, st.Internal)
	}
}
