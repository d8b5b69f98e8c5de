package requests

import (
	"encoding/json"
	"slices"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

func TestDirectGet(t *testing.T) {
	for _, tc := range []struct {
		subject, body string // subject is the optional last part of DIRECT.GET.<stream>.<subject>
		code          int    // the expected error status; 0: the request is accepted
	}{
		{"", `{"seq":1}`, 0},
		{"", ``, 408},
		{"", `{`, 408},
		{"a", ``, 0},
		{"a", `{"no_hdr":true}`, 0},
		{"a", `{"seq":1}`, 408},
		{"a", `{"batch":1}`, 408},
		{"", `{"seq":1,"last_by_subj":"a"}`, 408},
		{"", `{"seq":1,"batch":5,"next_by_subj":"a.>"}`, 0},
		{"", `{"seq":1,"batch":-1}`, 408},
		{"", `{"last_by_subj":"a","batch":2}`, 408},
		{"", `{"multi_last":["a.>","b"],"up_to_seq":5}`, 0},
		{"", `{"multi_last":["a..b"]}`, 408},
		{"", `{"multi_last":["a"],"next_by_subj":"a"}`, 408},
		{"", `{"multi_last":["a"],"up_to_seq":5,"up_to_time":"2026-01-01T00:00:00Z"}`, 408},
	} {
		req, refused := DirectGet(tc.subject, tc.subject != "", nil, []byte(tc.body))
		if tc.code == 0 && (refused != nil || tc.subject != "" && req.LastFor != tc.subject) || tc.code != 0 && (refused == nil || refused.Code != tc.code) {
			t.Errorf("%q %s: %+v, %+v", tc.subject, tc.body, req, refused)
		}
	}
}

func TestCheckMsgGet(t *testing.T) {
	for body, ok := range map[string]bool{
		`{}`:                                      false,
		`{"seq":1}`:                               true,
		`{"last_by_subj":"a"}`:                    true,
		`{"next_by_subj":"a"}`:                    true,
		`{"seq":5,"next_by_subj":"a"}`:            true,
		`{"seq":5,"last_by_subj":"a"}`:            false,
		`{"seq":5,"batch":2}`:                     false,
		`{"multi_last":["a"]}`:                    false,
		`{"last_by_subj":"a","next_by_subj":"b"}`: false,
	} {
		var req api.MsgGetRequest
		if err := json.Unmarshal([]byte(body), &req); err != nil {
			t.Fatal(err)
		}
		if got := CheckMsgGet(&req) == nil; got != ok {
			t.Errorf("%s: taken %t", body, got)
		}
	}
}

func TestDescribe(t *testing.T) {
	got := append(Describe("S", &storage.Message{Subject: "a", Seq: 7, Time: 1}), Progress(3, 5)...)
	want := []string{
		"Nats-Stream", "S", "Nats-Subject", "a", "Nats-Sequence", "7", "Nats-Time-Stamp", "1970-01-01T00:00:00.000000001Z",
		"Nats-Num-Pending", "3", "Nats-Last-Sequence", "5",
	}
	if !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}
