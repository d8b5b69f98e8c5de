package ingest

import (
	"encoding/base64"
	"encoding/json"
	"strings"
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

// prefixObject renames an object from NAME to PREFIX.NAME, and likewise the target of a link within
// its bucket. The subject changes even if the description is malformed, so that no edge can replace
// another's object.
func prefixObject(prefix, subject string, data []byte) (string, []byte) {
	tokens := strings.SplitN(subject, ".", 4) // $O, bucket, M, name
	name := tokens[3]
	if decoded, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(name, "=")); err == nil {
		name = string(decoded)
	}
	name = prefix + "." + name
	tokens[3] = base64.URLEncoding.EncodeToString([]byte(name))

	var info, options, link document
	if json.Unmarshal(data, &info) != nil || info == nil {
		return strings.Join(tokens, "."), data
	}
	info.set("name", name)
	var bucket, target string
	if info.get("options", &options) && options.get("link", &link) && link.get("bucket", &bucket) && link.get("name", &target) &&
		bucket == tokens[1] && target != "" {
		link.set("name", prefix+"."+target)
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
