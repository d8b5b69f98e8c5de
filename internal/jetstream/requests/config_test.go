package requests

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
)

func config(t *testing.T, body string) *api.StreamConfig {
	t.Helper()
	cfg := &api.StreamConfig{Name: "S"}
	if err := json.Unmarshal([]byte(body), cfg); err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestNormalizeRefuses(t *testing.T) {
	for body, want := range map[string]string{
		`{"name":"a.b"}`:      "stream name is required",
		`{"name":""}`:         "stream name is required",
		`{"num_replicas":6}`:  "maximum replicas is 5",
		`{"num_replicas":-1}`: "replicas count cannot be negative",
		`{"max_age":1}`:       "max age needs to be >= 100ms",
		`{"max_age":1000000000,"duplicate_window":2000000000}`:  "duplicates window can not be larger",
		`{"discard_new_per_subject":true}`:                      "requires discard new policy",
		`{"subjects":["a.>","a.b"]}`:                            `subject "a.>" overlaps with "a.b"`,
		`{"subjects":[">"]}`:                                    "capturing all subjects requires no-ack",
		`{"subjects":["$JS.API.>"]}`:                            "overlap with jetstream api",
		`{"deny_purge":true,"allow_rollup_hdrs":true}`:          "roll-ups require the purge permission",
		`{"subjects":["a"],"republish":{"src":"a","dest":"a"}}`: "forms a cycle",
	} {
		if _, err := Normalize(config(t, body)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", body, err, want)
		}
	}
}

func TestNormalizeFillsIn(t *testing.T) {
	in := config(t, `{"max_age":60000000000,"max_msgs":0,"subject_delete_marker_ttl":1000000000}`)
	got, refused := Normalize(in)
	if refused != nil {
		t.Fatal(refused)
	}
	if got.Replicas != 1 || got.MaxMsgs != -1 || got.MaxBytes != -1 || got.Duplicates != time.Minute || !got.AllowRollup || !got.AllowMsgTTL ||
		len(got.Subjects) != 1 || got.Subjects[0] != "S" {
		t.Errorf("filled in: %+v", got)
	}
	if in.Replicas != 0 || in.AllowRollup || len(in.Subjects) != 0 {
		t.Errorf("the client's own has changed: %+v", in)
	}
	again, refused := Normalize(got)
	if refused != nil || !SameConfig(got, again) {
		t.Errorf("once more: %+v, %v", again, refused)
	}
	if fed, refused := Normalize(config(t, `{"metadata":{"petiole.ingest":"true"}}`)); refused != nil || len(fed.Subjects) != 0 {
		t.Errorf("a stream that edges fill: %+v, %v", fed, refused)
	}
}

func TestCheckUpdate(t *testing.T) {
	for _, tc := range []struct{ old, new, want string }{
		{`{}`, `{"max_msgs":5}`, ""},
		{`{}`, `{"name":"T"}`, "name must match"},
		{`{}`, `{"storage":"memory"}`, "storage type"},
		{`{}`, `{"retention":"interest"}`, ""},
		{`{}`, `{"retention":"workqueue"}`, "retention policy"},
		{`{"sealed":true}`, `{}`, "unseal"},
		{`{"deny_delete":true}`, `{}`, "deny message deletes"},
		{`{"allow_msg_ttl":true}`, `{}`, "TTL status can not be disabled"},
	} {
		err := CheckUpdate(config(t, tc.old), config(t, tc.new))
		if tc.want == "" && err != nil || tc.want != "" && (err == nil || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s to %s: %v, want %q", tc.old, tc.new, err, tc.want)
		}
	}
	sealed := config(t, `{"sealed":true,"max_age":60000000000,"allow_rollup_hdrs":true}`)
	if err := CheckUpdate(config(t, `{}`), sealed); err != nil || sealed.MaxAge != 0 || sealed.AllowRollup || !sealed.DenyPurge || !sealed.DenyDelete {
		t.Errorf("sealed: %+v, %v", sealed, err)
	}
}
