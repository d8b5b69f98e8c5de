package broker

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/nats/access/secret"
)

// slowHash has the form of a bcrypt hash. The tests replace the comparison.
var slowHash = "$2a$11$" + strings.Repeat("a", 53)

// replaceSlow makes compare decide the comparisons with slowHash.
func replaceSlow(t *testing.T, compare func(got string) bool) {
	matches = func(configured, got string) bool {
		if configured == slowHash {
			return compare(got)
		}
		return secret.Matches(configured, got)
	}
	t.Cleanup(func() { matches = secret.Matches })
}

func TestHashQueueServesTheNewestThatStillWaits(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		var compared []string
		replaceSlow(t, func(got string) bool {
			compared = append(compared, got)
			time.Sleep(time.Second)
			return true
		})
		var q hashQueue
		var logins sync.WaitGroup
		began := time.Now()
		for i, patience := range []time.Duration{time.Hour, time.Hour, time.Hour, 1500 * time.Millisecond, time.Millisecond, time.Hour} {
			logins.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				if got := q.compare(ctx, slowHash, fmt.Sprint(i), justWait); got != (patience == time.Hour) {
					t.Errorf("login %d gets %v", i, got)
				}
			})
			synctest.Wait()
		}
		logins.Wait()
		if want := []string{"0", "5", "2", "1"}; !slices.Equal(compared, want) || time.Since(began) != 4*time.Second {
			t.Errorf("compared %v in %v, want %v one after the other", compared, time.Since(began), want)
		}
		if q.running != 0 || len(q.waiting) != 0 {
			t.Errorf("%d run, and %d wait", q.running, len(q.waiting))
		}
	})
}

func TestSlowHashesDelayOnlyTheirOwnClients(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		var compared []string
		replaceSlow(t, func(got string) bool {
			compared = append(compared, got)
			time.Sleep(1500 * time.Millisecond)
			return true
		})
		s := unstarted(t, Options{AuthTimeout: 2 * time.Second, Users: []User{
			{Name: "press", Password: slowHash},
			{Name: "till", Passwords: []Password{{Name: "old", Secret: slowHash}, {Name: "new", Secret: secret.FastHash("cheap")}}},
		}})
		login := func(user, password string) *raw {
			r := pipeLogin(t, s, fmt.Sprintf(`"user":%q,"pass":%q`, user, password))
			synctest.Wait()
			return r
		}
		began := time.Now()
		first, patient := login("press", "first"), login("press", "patient")
		login("press", "impatient").conn.Close()
		login("till", "cheap").expect("PONG\r\n")
		same(t, "the till's wait", time.Since(began), 0)

		first.expect("PONG\r\n")
		patient.expect("PONG\r\n") // after its login timeout
		if want := []string{"first", "patient"}; !slices.Equal(compared, want) {
			t.Errorf("compared %v, want %v", compared, want)
		}
	})
}

func TestRightPasswordIsComparedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		comparisons := 0
		replaceSlow(t, func(got string) bool {
			comparisons++
			return got == "right"
		})
		till, press := User{Name: "till", Password: slowHash}, User{Name: "press", Password: "plain"}
		s := unstarted(t, Options{Users: []User{till, press}})
		login := func(password, want string, wantComparisons int) {
			t.Helper()
			comparisons = 0
			r := pipeLogin(t, s, fmt.Sprintf(`"user":"till","pass":%q`, password))
			r.expect(want)
			check(t, r.conn.Close())
			synctest.Wait()
			same(t, "comparisons for "+password, comparisons, wantComparisons)
		}
		const admitted, refused = "PONG\r\n", "-ERR 'Authorization Violation'\r\n"
		login("right", admitted, 1)
		login("right", admitted, 0)
		login("wrong", refused, 1)
		login("wrong", refused, 1)
		login("right", admitted, 0)

		check(t, s.Reload(Options{Users: []User{till, press}}))
		login("right", admitted, 1)
		till.Password = "changed"
		check(t, s.Reload(Options{Users: []User{till, press}}))
		login("right", refused, 0)
		check(t, s.Reload(Options{Users: []User{press}}))
		login("right", refused, 0)
	})
}

// pipeLogin connects to a server without ports, and sends a CONNECT with these fields, and a PING.
func pipeLogin(t *testing.T, s *Server, fields string) *raw {
	theirs, ours := net.Pipe()
	t.Cleanup(func() { _ = theirs.Close() })
	s.accept(&pipe{Conn: ours}, ConnStandard)
	r := &raw{tb: t, conn: theirs, r: bufio.NewReader(theirs)}
	_, err := r.r.ReadString('\n')
	check(t, err)
	r.send(`CONNECT {"verbose":false,` + fields + "}\r\nPING\r\n")
	return r
}

func TestLogNamesOnlyUsersThatExist(t *testing.T) {
	for fields, want := range map[string]string{
		`"user":"till","pass":"hunter2"`: "user=till",
		`"user":"hunter2","pass":"till"`: "user=" + secret.UnknownUser,
		`"nkey":"hunter2"`:               "nkey=" + secret.UnknownUser,
	} {
		var log strings.Builder
		synctest.Test(t, func(t *testing.T) {
			everything := slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.Level(-100)})
			s := unstarted(t, Options{Log: slog.New(everything), Trace: true, Users: []User{{Name: "till", Password: "right"}}})
			pipeLogin(t, s, fields).expect("-ERR 'Authorization Violation'\r\n")
		})
		if got := log.String(); strings.Contains(got, "hunter2") || !strings.Contains(got, want) || !strings.Contains(got, "CONNECT") {
			t.Errorf("after %s the log is\n%s", fields, got)
		}
	}
}
