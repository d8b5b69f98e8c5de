package resolver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// Hub is a function that sends a request about accounts to the hub and returns the response; see
// [Answer].
type Hub func(ctx context.Context, question []byte) ([]byte, error)

// DefaultCacheLimit is the default of CacheOptions.Limit.
const DefaultCacheLimit = 1000

// These constants limit the rate of requests to the hub for accounts that are not cached. A limit
// is needed because any client can cause such a request, by presenting a user JWT of an account
// that does not exist.
const (
	asksPerSecond = 10
	asksAtOnce    = 100
)

// CacheOptions configure a Cache.
type CacheOptions struct {
	Limit   int           // maximum number of JWTs; 0 means DefaultCacheLimit
	TTL     time.Duration // interval between refreshes of the cached JWTs; with 0 they are refreshed only when the link to the hub comes up
	Timeout time.Duration // how long to wait for the hub's response; 0 means DefaultTimeout
	// Changed is called with the key of an account whose JWT has changed or was deleted.
	Changed func(key string)
	// Serves reports whether an account is in use. Such accounts are never evicted, even beyond
	// Limit, because the cache would then no longer learn of their changes at the hub.
	Serves func(key string) bool
	Log    *slog.Logger
}

// Cache stores the JWTs that it gets from a hub in a directory, so that accounts work without the
// hub, even after a restart. It removes an account when the hub reports it as deleted. It keeps an
// account that the hub does not know, because the hub may have lost its directory.
type Cache struct {
	*Dir
	o    CacheOptions
	rate *rate.Limiter

	mu   sync.Mutex
	hub  Hub                      // nil unless Follow is running
	used map[string]time.Time     // when each account was last fetched
	asks map[string]*pendingFetch // running hub requests, by account
}

// pendingFetch is a running request to the hub.
type pendingFetch struct {
	done chan struct{} // closed when err is set
	err  error
}

// OpenCache opens the directory of a Cache, and creates it if necessary.
func OpenCache(path string, o CacheOptions) (*Cache, error) {
	o.Limit = cmp.Or(max(o.Limit, 0), DefaultCacheLimit)
	o.Timeout = cmp.Or(max(o.Timeout, 0), DefaultTimeout)
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Changed == nil {
		o.Changed = func(string) {}
	}
	if o.Serves == nil {
		o.Serves = func(string) bool { return false }
	}
	dir, err := OpenDir(path, DirOptions{Deletion: Erase, Log: o.Log})
	if err != nil {
		return nil, err
	}
	return &Cache{
		Dir: dir, o: o, rate: rate.NewLimiter(asksPerSecond, asksAtOnce),
		used: make(map[string]time.Time), asks: make(map[string]*pendingFetch),
	}, nil
}

// Fetch implements Resolver. It returns a cached JWT at once, and otherwise asks the hub.
func (c *Cache) Fetch(ctx context.Context, key string) (string, error) {
	jwt, err := c.Dir.Fetch(ctx, key)
	if err == nil {
		c.mu.Lock()
		c.used[key] = time.Now()
		c.mu.Unlock()
		return jwt, nil
	}
	if !errors.Is(err, ErrUnknown) && !errors.Is(err, ErrDamaged) {
		return "", err
	}
	if askErr := c.askFor(ctx, key); askErr != nil {
		return "", fmt.Errorf("%w (the hub: %w)", err, askErr)
	}
	return c.Dir.Fetch(ctx, key)
}

// askFor fetches an account from the hub. Concurrent callers share one request.
func (c *Cache) askFor(ctx context.Context, key string) error {
	c.mu.Lock()
	a := c.asks[key]
	if a == nil {
		if !c.rate.Allow() {
			c.mu.Unlock()
			return fmt.Errorf("not asked: clients request more than %d unknown accounts per second", asksPerSecond)
		}
		a = &pendingFetch{done: make(chan struct{})}
		c.asks[key] = a
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), c.o.Timeout)
			defer cancel()
			_, a.err = c.ask(ctx, []string{key}) // no need to call Changed, because the account was not cached before
			c.mu.Lock()
			delete(c.asks, key)
			c.mu.Unlock()
			close(a.done)
		}()
	}
	c.mu.Unlock()
	select {
	case <-a.done:
		return a.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Follow connects the cache to the hub until ctx ends. Meanwhile Fetch asks the hub for unknown
// accounts. Follow refreshes all cached accounts at the start, after each TTL, and whenever the
// link to the hub comes up. The function up returns a channel that is closed when the link next
// comes up; Follow calls it before each refresh.
func (c *Cache) Follow(ctx context.Context, hub Hub, up func() <-chan struct{}) {
	c.setHub(hub)
	defer c.setHub(nil)
	var again <-chan time.Time
	if c.o.TTL > 0 {
		t := time.NewTicker(c.o.TTL)
		defer t.Stop()
		again = t.C
	}
	for {
		next := up()
		if err := c.Refresh(ctx); err != nil && ctx.Err() == nil {
			c.o.Log.Debug("accounts not refreshed from the hub; using the cached JWTs", "err", err)
		}
		select {
		case <-next:
		case <-again:
		case <-ctx.Done():
			return
		}
	}
}

func (c *Cache) setHub(hub Hub) {
	c.mu.Lock()
	c.hub = hub
	c.mu.Unlock()
}

// Refresh asks the hub whether the JWTs of the accounts with the given keys have changed, skipping
// accounts that are not cached. If no keys are given, it refreshes all cached accounts.
func (c *Cache) Refresh(ctx context.Context, keys ...string) error {
	kept, err := c.Keys()
	if err != nil {
		return err
	}
	if len(keys) > 0 {
		kept = slices.DeleteFunc(kept, func(key string) bool { return !slices.Contains(keys, key) })
	}
	if len(kept) == 0 {
		return nil
	}
	changed, err := c.ask(ctx, kept)
	for _, key := range changed {
		c.o.Changed(key)
	}
	return err
}

// ask asks the hub about accounts, stores the results, and returns the accounts that have changed.
func (c *Cache) ask(ctx context.Context, keys []string) (changed []string, err error) {
	c.mu.Lock()
	hub := c.hub
	c.mu.Unlock()
	if hub == nil {
		return nil, errors.New("no link to a hub")
	}
	for len(keys) > 0 {
		var q strings.Builder
		n := 0 // accounts in this request
		for ; n < len(keys) && q.Len() < questionSize; n++ {
			key := keys[n]
			q.WriteString(key)
			if jwt, err := c.Dir.Fetch(ctx, key); err == nil {
				q.WriteString(" " + fingerprint(jwt))
			}
			q.WriteByte('\n')
		}
		text, err := hub(ctx, []byte(q.String()))
		if err != nil {
			return changed, err
		}
		left, next := keys[:n], n
		for line := range strings.Lines(string(text)) {
			key, said, _ := strings.Cut(strings.TrimSpace(line), " ")
			if key == saidMore {
				next = n - len(left)
				break
			}
			at := slices.Index(left, key)
			if at < 0 {
				return changed, fmt.Errorf("the response names %.60q, which was not requested", key)
			}
			left = left[at+1:]
			other, err := c.take(key, said)
			if err != nil {
				c.o.Log.Error("cannot store the hub's update of an account", "account", key, "err", err)
			}
			if other {
				changed = append(changed, key)
			}
		}
		keys = keys[next:]
	}
	return changed, nil
}

// take stores the hub's response about an account, and reports whether a cached account has
// changed.
func (c *Cache) take(key, said string) (changed bool, err error) {
	_, _, missing := c.read(key)
	switch said {
	case saidUnknown:
		if missing == nil {
			c.o.Log.Warn("the hub does not know an account, so its cached JWT stays in use: push it to the hub, or delete it there", "account", key)
		}
		return false, nil
	case saidDeleted:
		return missing == nil, c.Delete(key)
	}
	if t, err := Peek(said); err != nil {
		return false, err
	} else if t.Subject != key {
		return false, fmt.Errorf("%w: it belongs to account %s", ErrDamaged, t.Subject)
	}
	if err := c.makeRoom(key); err != nil {
		return false, err
	}
	changed, err = c.Save(said)
	return changed && err == nil && missing == nil, err
}

// makeRoom evicts the least recently used accounts if caching the account with that key would
// exceed the limit.
func (c *Cache) makeRoom(key string) error {
	keys, err := c.Keys()
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.used[key] = time.Now()
	used := maps.Clone(c.used)
	c.mu.Unlock()
	if slices.Contains(keys, key) || len(keys) < c.o.Limit {
		return nil
	}
	tooMany := len(keys) - c.o.Limit + 1
	keys = slices.DeleteFunc(keys, c.o.Serves)
	slices.SortStableFunc(keys, func(a, b string) int { return used[a].Compare(used[b]) })
	for _, old := range keys[:min(tooMany, len(keys))] {
		if err := c.Delete(old); err != nil {
			return err
		}
		c.mu.Lock()
		delete(c.used, old)
		c.mu.Unlock()
	}
	return nil
}
