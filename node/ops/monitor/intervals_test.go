package monitor

import (
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/nats/broker"
)

// An event with an account's connection count is published when the count changes, and every 30 s
// until it is zero. The server's statistics are published at intervals that double up to 10 s.
func TestIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		s, err := broker.New(broker.Options{
			NoListen: true, SystemAccount: "SYS", Users: []broker.User{{Name: "plc", Password: "p", Account: "LINE"}},
			Accounts: []broker.AccountOptions{{Name: "SYS"}, {Name: "LINE"}},
		})
		check(err)
		began := time.Now()
		var mu sync.Mutex
		told := make(map[string][]time.Duration)
		sys, _ := s.Lookup("SYS")
		for _, subj := range []string{"$SYS.ACCOUNT.LINE.SERVER.CONNS", "$SYS.SERVER.*.STATSZ"} {
			_, err := sys.Handle(subj, func(*broker.Msg) {
				mu.Lock()
				defer mu.Unlock()
				told[subj] = append(told[subj], time.Since(began))
			})
			check(err)
		}
		m, err := Start(Options{Broker: s, Account: "SYS", Log: slog.New(slog.DiscardHandler)})
		check(err)
		conn, err := s.InProcessConn()
		check(err)
		go func() { _, _ = io.Copy(io.Discard, conn) }()
		_, err = conn.Write([]byte("CONNECT {\"user\":\"plc\",\"pass\":\"p\",\"verbose\":false}\r\n"))
		check(err)
		time.Sleep(70 * time.Second)
		check(conn.Close())
		time.Sleep(70 * time.Second)
		m.Close()
		check(s.Shutdown(t.Context()))
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		if got, want := told["$SYS.ACCOUNT.LINE.SERVER.CONNS"], []time.Duration{0, 30 * time.Second, 60 * time.Second, 70 * time.Second}; !slices.Equal(got, want) {
			t.Errorf("clients are counted after %v, want %v", got, want)
		}
		const ms = time.Millisecond
		want := []time.Duration{250 * ms, 750 * ms, 1750 * ms, 3750 * ms, 7750 * ms, 15750 * ms, 25750 * ms, 35750 * ms}
		if got := told["$SYS.SERVER.*.STATSZ"]; len(got) < len(want) || !slices.Equal(got[:len(want)], want) {
			t.Errorf("statistics are sent after %v, want %v", got, want)
		}
	})
}
