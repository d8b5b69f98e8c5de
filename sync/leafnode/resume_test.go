package leafnode

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/nats/broker"
)

func TestResumeNamesOnlyPermittedConsumers(t *testing.T) {
	for name, c := range map[string]struct {
		may  broker.Permissions
		want string // how often the peer is told of each consumer
	}{
		"all":       {broker.Permissions{}, "[2 2]"},
		"allow":     {broker.Permissions{Publish: broker.SubjectPermission{Allow: []string{"$JS.ACK.OPEN.>"}}}, "[1 0]"},
		"deny":      {broker.Permissions{Publish: broker.SubjectPermission{Deny: []string{"$JS.ACK.SECRET.>"}}}, "[2 0]"},
		"responses": {broker.Permissions{Responses: &broker.ResponsePermission{}}, "[0 0]"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hub := newNode(t, broker.Options{Users: []broker.User{{Name: "u", Password: "p", Permissions: &c.may}}}, Options{
					Listener:       &Listener{},
					Unacknowledged: func(context.Context, string) []string { return []string{"OPEN.C", "SECRET.C"} },
				})
				told := fmt.Sprint(hub.join("site", `,"user":"u","pass":"p"`).lines())
				same(t, []int{strings.Count(told, ".OPEN.C."), strings.Count(told, ".SECRET.C.")}, c.want)
			})
		})
	}
}

func TestConnectionsShareScans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var scans atomic.Int64
		hub := newNode(t, broker.Options{}, Options{Listener: &Listener{}, Unacknowledged: func(context.Context, string) []string {
			scans.Add(1)
			return []string{"S.C"}
		}})
		const peers = 5
		for i := range peers {
			time.Sleep(time.Millisecond)
			if told := fmt.Sprint(hub.join(fmt.Sprint("site", i), "").lines()); !strings.Contains(told, "$JS.ACK.S.C.") {
				t.Errorf("peer %d is asked for %s", i, told)
			}
		}
		same(t, scans.Swap(0), fmt.Sprint(peers)) // a connection's first list is never older than the connection
		time.Sleep(45 * time.Second)
		synctest.Wait()
		same(t, scans.Load(), fmt.Sprint(len(resumePauses)-1))
	})
}

func TestAckOutlastsRestartOfUnnamedHub(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var current atomic.Pointer[node]
		first := newHub(t)
		current.Store(first)
		r := first.remote("")
		r.Dial = func(context.Context, *url.URL) (net.Conn, error) { return current.Load().dial(), nil }
		edge := newNode(t, broker.Options{}, Options{Remotes: []Remote{r}})
		jobs := edge.listen("job", "")
		first.publish("job", "$JS.ACK.J.w.1.1.1.1.0", "")
		ack := strings.Fields(jobs()[0])[1]

		current.Store(newHub(t))
		first.Close()
		time.Sleep(time.Minute)
		acks := current.Load().listen("$JS.ACK.>", "")
		edge.publish(ack, "", "")
		same(t, acks(), "[$JS.ACK.J.w.01.1.1.1.0]")
	})
}
