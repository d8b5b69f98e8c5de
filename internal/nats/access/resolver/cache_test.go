package resolver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var quiet = slog.New(slog.DiscardHandler)

// An edge caches its hub's accounts, and keeps them while the hub is unreachable.
func TestCacheFollowsItsHub(t *testing.T) {
	hubDir, path := openDir(t, t.TempDir(), DirOptions{Deletion: KeepDeleted}), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		one, two, lost := newKey(t), newKey(t), newKey(t)
		save(t, hubDir, token(Token{Subject: one}), true)
		save(t, hubDir, token(Token{Subject: two}), true)
		save(t, hubDir, token(Token{Subject: lost}), true)
		var changed []string
		var traffic atomic.Int64
		var down atomic.Bool
		up := make(chan struct{})
		start := func() (*Cache, func()) {
			c, err := OpenCache(path, CacheOptions{TTL: time.Hour, Changed: func(key string) { changed = append(changed, key) }})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			go c.Follow(ctx, func(ctx context.Context, q []byte) ([]byte, error) {
				if down.Load() {
					<-ctx.Done()
					return nil, errors.New("the hub is not connected")
				}
				text := Answer(ctx, hubDir, q, quiet)
				traffic.Add(int64(len(text)))
				return text, nil
			}, func() <-chan struct{} { return up })
			synctest.Wait()
			return c, cancel
		}
		has := func(c *Cache, key string, want Token) {
			t.Helper()
			if jwt, err := c.Fetch(t.Context(), key); err != nil || jwt != token(want) {
				t.Errorf("%.60q, %v; want %+v", jwt, err, want)
			}
		}
		c, stop := start()
		for _, key := range []string{one, two, lost} {
			has(c, key, Token{Subject: key})
		}
		if _, err := c.Fetch(t.Context(), newKey(t)); !errors.Is(err, ErrUnknown) {
			t.Errorf("unknown to both: %v", err)
		}
		if len(changed) > 0 {
			t.Errorf("changed at first sight: %q", changed)
		}
		// The hub notifies the edge when an account changes.
		save(t, hubDir, token(Token{Subject: one, Issued: 1}), true)
		if err := c.Refresh(t.Context(), one, newKey(t)); err != nil {
			t.Fatal(err)
		}
		has(c, one, Token{Subject: one, Issued: 1})
		stop()
		synctest.Wait()

		// The edge restarts while the hub is unreachable, and so misses the next changes at the
		// hub.
		down.Store(true)
		c, stop = start()
		has(c, one, Token{Subject: one, Issued: 1})
		began := time.Now()
		if _, err := c.Fetch(t.Context(), newKey(t)); !errors.Is(err, ErrUnknown) || time.Since(began) != DefaultTimeout {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		save(t, hubDir, token(Token{Subject: one, Issued: 2}), true)
		if err := errors.Join(hubDir.Delete(two), hubDir.o.FS.Remove(hubDir.path+"/"+lost+".jwt")); err != nil {
			t.Fatal(err)
		}
		stop()
		synctest.Wait()
		down.Store(false)
		c, stop = start()
		defer stop()
		has(c, one, Token{Subject: one, Issued: 2})
		has(c, lost, Token{Subject: lost}) // the hub has lost the account, but not deleted it
		if _, err := c.Fetch(t.Context(), two); !errors.Is(err, ErrUnknown) {
			t.Errorf("deleted at the hub: %v", err)
		}
		if want := []string{one, one, two}; !slices.Equal(sorted(changed), sorted(want)) {
			t.Errorf("changed: %q, want %q", changed, want)
		}
		// Refreshing unchanged accounts costs almost no traffic.
		traffic.Store(0)
		time.Sleep(time.Hour)
		synctest.Wait()
		if n := traffic.Load(); n > 100 {
			t.Errorf("%d bytes about accounts that have not changed", n)
		}
		save(t, hubDir, token(Token{Subject: one, Issued: 3}), true)
		time.Sleep(time.Hour)
		synctest.Wait()
		has(c, one, Token{Subject: one, Issued: 3})
	})
}

func sorted(list []string) []string {
	list = slices.Clone(list)
	slices.Sort(list)
	return list
}

// Responses have a bounded size, however many accounts have changed.
func TestCacheGetsMuchInPieces(t *testing.T) {
	hub := openDir(t, t.TempDir(), DirOptions{})
	c, err := OpenCache(t.TempDir(), CacheOptions{})
	if err != nil {
		t.Fatal(err)
	}
	answers := 0
	c.setHub(func(ctx context.Context, q []byte) ([]byte, error) {
		answers++
		return Answer(ctx, hub, q, quiet), nil
	})
	const n = 20
	for i := range n {
		key := newKey(t)
		save(t, c.Dir, token(Token{Subject: key}), true)
		if i%3 == 0 {
			continue // store every third account only in the cache, so that the hub does not know it
		}
		save(t, hub, token(Token{Subject: key, ID: strings.Repeat("x", answerSize/8)}), true)
	}
	changed := 0
	c.o.Changed = func(string) { changed++ }
	if err := c.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	if changed != n-(n+2)/3 || answers < 3 || answers > n {
		t.Errorf("%d accounts have changed, with %d answers", changed, answers)
	}
}

// Requests stay within the size that a hub accepts.
func TestCacheAsksInPieces(t *testing.T) {
	c, err := OpenCache(t.TempDir(), CacheOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var asked, want []string
	c.setHub(func(_ context.Context, q []byte) ([]byte, error) {
		if len(q) > 48<<10 {
			t.Errorf("a question has %d bytes", len(q))
		}
		asked = append(asked, strings.Fields(string(q))...)
		return nil, nil
	})
	for range 2 * DefaultCacheLimit {
		want = append(want, newKey(t))
	}
	if _, err := c.ask(t.Context(), want); err != nil || !slices.Equal(asked, want) {
		t.Errorf("asked about %d accounts of %d, %v", len(asked), len(want), err)
	}
}

func TestCacheHasLimits(t *testing.T) {
	hub := openDir(t, t.TempDir(), DirOptions{})
	path := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c, err := OpenCache(path, CacheOptions{Limit: 2})
		if err != nil {
			t.Fatal(err)
		}
		asked := 0
		c.setHub(func(ctx context.Context, q []byte) ([]byte, error) {
			asked++
			return Answer(ctx, hub, q, quiet), nil
		})
		var keys []string
		for range 3 {
			key := newKey(t)
			keys = append(keys, key)
			save(t, hub, token(Token{Subject: key}), true)
		}
		for _, i := range []int{0, 1, 0, 2} { // account 1 is evicted
			if _, err := c.Fetch(t.Context(), keys[i]); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		if kept, err := c.Keys(); err != nil || !slices.Equal(kept, sorted([]string{keys[0], keys[2]})) {
			t.Errorf("kept %q of %q, %v", kept, keys, err)
		}
		c.o.Serves = func(key string) bool { return key != keys[2] } // only account 2 is not in use, so it is evicted next, although it was fetched last
		if _, err := c.Fetch(t.Context(), keys[1]); err != nil {
			t.Fatal(err)
		}
		if kept, err := c.Keys(); err != nil || !slices.Equal(kept, sorted(keys[:2])) {
			t.Errorf("kept %q of %q, %v", kept, keys, err)
		}
		time.Sleep(time.Second)
		// Unknown accounts cannot cause unlimited requests to the hub.
		asked = 0
		for range 3 * asksAtOnce {
			if _, err := c.Fetch(t.Context(), newKey(t)); !errors.Is(err, ErrUnknown) {
				t.Fatal(err)
			}
		}
		if asked != asksAtOnce {
			t.Errorf("asked %d times, want %d", asked, asksAtOnce)
		}
		c.setHub(func(context.Context, []byte) ([]byte, error) {
			return fmt.Appendf(nil, "%s %s\n", keys[2], token(Token{Subject: keys[2]})), nil
		})
		if err := c.Refresh(t.Context()); err == nil {
			t.Error("the hub was believed about what it was not asked")
		}
	})
}

// An edge learns of a hard deletion also from the refusal of its link.
func TestCacheDropsAHardDeletedAccount(t *testing.T) {
	hubDir, key := openDir(t, t.TempDir(), DirOptions{Deletion: NoteDeleted}), newKey(t)
	save(t, hubDir, token(Token{Subject: key}), true)
	if err := hubDir.Delete(key); err != nil {
		t.Fatal(err)
	}
	if got := string(Answer(t.Context(), hubDir, []byte(key+"\n"), quiet)); got != key+" deleted\n" {
		t.Errorf("the hub answers %q", got)
	}
	changed := ""
	c, err := OpenCache(t.TempDir(), CacheOptions{Changed: func(key string) { changed += key }})
	if err != nil {
		t.Fatal(err)
	}
	save(t, c.Dir, token(Token{Subject: key}), true)
	c.Refused("account " + key + " of the hub is missing")
	if changed != "" {
		t.Error("the edge has dropped an account that the hub has only lost")
	}
	c.Refused(DeletedRefusal(key, "it has no link"))
	if _, err := c.Dir.Fetch(t.Context(), key); changed != key || !errors.Is(err, ErrUnknown) {
		t.Errorf("%q has changed; the cache says %v", changed, err)
	}
}
