package ingest

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"strings"

	"petiole/sync/frame"
)

// An object store describes each object in a message on $O.BUCKET.M.NAME, with the name in base64
// there and in clear in the JSON. Its chunks are on subjects with a random id, so they never collide.

// isObjectInfo reports whether messages on a subject describe an object.
func isObjectInfo(subject string) bool {
	rest, ok := strings.CutPrefix(subject, "$O.")
	if !ok {
		return false
	}
	_, rest, _ = strings.Cut(rest, ".")
	return strings.HasPrefix(rest, "M.")
}

// naming says how the objects of an export are named at the hub.
type naming struct {
	prefix string // goes before each name, with a dot; empty: none
	bucket string // the hub's, if it has another name than the edge's
}

func namingOf(o *frame.Offer) naming {
	n := naming{prefix: o.Prefix}
	if bucket, ok := strings.CutPrefix(o.To, "OBJ_"); ok && o.Stream != o.To {
		n.bucket = bucket
	}
	return n
}

// changes reports whether the hub changes the messages on a subject.
func (n naming) changes(subject string) bool { return n != naming{} && isObjectInfo(subject) }

func (n naming) of(object string) string {
	if n.prefix == "" {
		return object
	}
	return n.prefix + "." + object
}

// apply gives a description the hub's names, and likewise the target of a link within its bucket.
// The subject changes even if the description is malformed, so that no edge can replace another's
// object. The stream changes the subject's bucket.
func (n naming) apply(subject string, data []byte) (string, []byte) {
	tokens := strings.SplitN(subject, ".", 4) // $O, bucket, M, name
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
	data, _ = json.Marshal(info) // its values are valid JSON
	return strings.Join(tokens, "."), data
}

// document is a JSON object whose unknown fields stay as they are.
type document map[string]json.RawMessage

func (d document) get(key string, to any) bool { return json.Unmarshal(d[key], to) == nil }

// set takes a string or a document, which always have a JSON form.
func (d document) set(key string, value any) { d[key], _ = json.Marshal(value) }
