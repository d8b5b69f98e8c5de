package secret

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"sync"
)

// Cache remembers which secret has last matched each hash, so that a client pays for the slow comparison only once.
// A wrong secret is never remembered, and always costs a comparison.
//
// A cache belongs to one set of configured logins, and ends with it. So it has at most one entry for each of their
// hashes. An entry is an HMAC under a key that never leaves the process.
type Cache struct {
	key     string
	matched sync.Map // from a hash to the digest of its secret
}

// NewCache returns an empty cache.
func NewCache() *Cache { return &Cache{key: rand.Text()} }

// Has reports whether given is known to match the hash.
func (c *Cache) Has(hash, given string) bool {
	known, _ := c.matched.Load(hash)
	digest, found := known.([]byte)
	return found && hmac.Equal(digest, c.digest(hash, given))
}

// Add records that given has matched the hash.
func (c *Cache) Add(hash, given string) { c.matched.Store(hash, c.digest(hash, given)) }

func (c *Cache) digest(hash, given string) []byte {
	mac := hmac.New(sha256.New, []byte(c.key+hash))
	mac.Write([]byte(given))
	return mac.Sum(nil)
}
