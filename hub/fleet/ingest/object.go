package ingest

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"strings"

	"petiole/sync/frame"
)

// An object store describes each object in a message on $O.BUCKET.M.NAME. The object's name is
// base64 in that subject, and plain text in the message's JSON. An object's chunks are on a subject
// with a random id, so the chunks of different objects never collide.

// isObjectInfo reports whether messages on a subject describe an object.
func isObjectInfo(subject string) bool {
	rest, ok := strings.CutPrefix(subject, "$O.")
	if !ok {
		return false
	}
	_, rest, _ = strings.Cut(rest, ".")
	return strings.HasPrefix(rest, "M.")
}

// naming describes how the objects of an export are renamed at the hub.
type naming struct {
	prefix string // is put before each object's name, followed by a dot; empty if names get no prefix
	bucket string // the name of the object store at the hub, if it differs from the name at the edge
}

func namingOf(o *frame.Offer) naming {
	n := naming{prefix: o.Prefix}
	if bucket, ok := strings.CutPrefix(o.To, "OBJ_"); ok && o.Stream != o.To {
		n.bucket = bucket
	}
	return n
}

// changes reports whether the hub has to rewrite the messages on a subject in order to rename
// objects.
func (n naming) changes(subject string) bool { return n != naming{} && isObjectInfo(subject) }

func (n naming) of(object string) string {
	if n.prefix == "" {
		return object
	}
	return n.prefix + "." + object
}

// apply renames an object in the message that describes it. If the object is a link within the same
// object store, apply renames the link's target too. The subject changes even if the description is
// malformed, so that no edge can replace another edge's object. The object store's name in the
// subject is changed later, by the stream.
func (n naming) apply(subject string, data []byte) (string, []byte) {
	tokens := strings.SplitN(subject, ".", 4) // the four tokens are $O, the object store's name, M and the object's name
	name, home := tokens[3], cmp.Or(n.bucket, tokens[1])
	if decoded, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(name, "=")); err == nil {
		name = string(decoded)
	}
	if n.prefix != "" {
		tokens[3] = base64.URLEncoding.EncodeToString([]byte(n.of(name)))
	}

	var info, options, link document
	if json.Unmarshal(data, &info) != nil || info == nil {
		return strings.Join(tokens, "."), data
	}
	info.set("name", n.of(name))
	info.set("bucket", home)
	var bucket, target string
	if info.get("options", &options) && options.get("link", &link) && link.get("bucket", &bucket) && bucket == tokens[1] {
		link.set("bucket", home)
		if link.get("name", &target) && target != "" {
			link.set("name", n.of(target))
		}
		options.set("link", link)
		info.set("options", options)
	}
	data, _ = json.Marshal(info) // cannot fail: its values are valid JSON
	return strings.Join(tokens, "."), data
}

// document is a JSON object that preserves unknown fields.
type document map[string]json.RawMessage

func (d document) get(key string, to any) bool { return json.Unmarshal(d[key], to) == nil }

// set sets a field. value is a string or a document, so encoding cannot fail.
func (d document) set(key string, value any) { d[key], _ = json.Marshal(value) }
