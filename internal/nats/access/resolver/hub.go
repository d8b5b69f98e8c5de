package resolver

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"strings"
)

// The protocol by which an edge gets JWTs from its hub has one text line per account. A request has
// the account's key and, if the edge has its JWT, that JWT's fingerprint:
//
//	ACCOUNT [FINGERPRINT]
//
// The response has a line for each account whose state differs at the hub:
//
//	ACCOUNT JWT | "deleted" | "unknown"
//
// A final line "more" means that the response is truncated, and the edge must ask again.

// Topic names this protocol on the link between edge and hub. Edges send their requests for JWTs
// under it, and the hub uses it to notify edges of changed accounts.
const Topic = "accounts"

const (
	saidDeleted = "deleted"
	saidUnknown = "unknown"
	saidMore    = "more"
)

// answerSize is the size in bytes at which a response is truncated.
const answerSize = 512 << 10

// questionSize is the size in bytes at which an edge splits a request. It is smaller than
// answerSize, because a hub accepts only small requests.
const questionSize = 32 << 10

// fingerprint returns a short hash of a JWT.
func fingerprint(jwt string) string {
	sum := sha256.Sum256([]byte(jwt))
	return base64.RawURLEncoding.EncodeToString(sum[:12])
}

// Answer builds the hub's response to an edge's request for account JWTs, from the hub's resolver.
// It omits accounts that it cannot read, so the edge keeps its cached JWTs for them.
func Answer(ctx context.Context, from Resolver, question []byte, log *slog.Logger) []byte {
	var b bytes.Buffer
	for line := range strings.Lines(string(question)) {
		key, has, _ := strings.Cut(strings.TrimSpace(line), " ")
		if b.Len() >= answerSize {
			b.WriteString(saidMore + "\n")
			break
		}
		jwt, err := from.Fetch(ctx, key)
		switch {
		case errors.Is(err, ErrUnknown) && IsDeleted(from, key):
			jwt = saidDeleted
		case errors.Is(err, ErrUnknown):
			jwt = saidUnknown
		case err != nil:
			log.Error("cannot read an account that an edge requested", "account", key, "err", err)
			continue
		case has == fingerprint(jwt):
			continue
		}
		fmt.Fprintf(&b, "%s %s\n", key, jwt)
	}
	return b.Bytes()
}

// IsDeleted reports whether the resolver remembers that the account was deleted.
func IsDeleted(from Resolver, key string) bool {
	bin, remembers := from.(interface{ Deleted(key string) bool })
	return remembers && bin.Deleted(key)
}

// An edge whose own account is deleted has no link on which to ask. So the hub's refusal begins with
// the news. It is text, because the close of a connection carries nothing else.
const deletedStart, deletedEnd = "account ", " is deleted at the hub: "

// DeletedRefusal returns the text with which a hub refuses an edge of a deleted account.
func DeletedRefusal(key, reason string) string { return deletedStart + key + deletedEnd + reason }

// Refused removes the account that the hub's refusal of the link names as deleted, if there is one.
func (c *Cache) Refused(text string) {
	head, _, found := strings.Cut(text, deletedEnd)
	key, named := strings.CutPrefix(head, deletedStart)
	if !found || !named {
		return
	}
	if changed, err := c.take(key, saidDeleted); err != nil {
		c.o.Log.Error("cannot store the hub's update of an account", "account", key, "err", err)
	} else if changed {
		c.o.Changed(key)
	}
}
