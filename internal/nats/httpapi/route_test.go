package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestRoute(t *testing.T) {
	const id = "Nats-Msg-Id: 1"
	for _, c := range []struct {
		request, header, body string
		subject               string // of the call
		status                int    // of the refusal
	}{
		{"POST /pub/pos.sale", id, "{}", "pos.sale", 0},
		{"GET /kv/PRICES/tea", "", "", "$JS.API.DIRECT.GET.KV_PRICES.$KV.PRICES.tea", 0},
		{"HEAD /kv/PRICES/tea", "", "", "$JS.API.DIRECT.GET.KV_PRICES.$KV.PRICES.tea", 0},
		{"GET /", "", "", "", http.StatusNotFound},
		{"GET /pub/pos.sale", "", "", "", http.StatusMethodNotAllowed},
		{"POST /pub/pos.sale", "", "{}", "", http.StatusBadRequest},
		{"POST /pub/pos.*", id, "{}", "", http.StatusBadRequest},
		{"POST /pub/pos%0D%0APUB", id, "{}", "", http.StatusBadRequest},
		{"POST /pub/$KV.PRICES.tea", id, "{}", "", http.StatusBadRequest},
		{"POST /pub/pos.sale", "Nats-TTL: 1s", "{}", "", http.StatusBadRequest},
		{"POST /pub/pos.sale", id, strings.Repeat("x", 101), "", http.StatusRequestEntityTooLarge},
		{"GET /kv/PRICES/>", "", "", "", http.StatusBadRequest},
	} {
		method, path, _ := strings.Cut(c.request, " ")
		req := httptest.NewRequest(method, path, strings.NewReader(c.body))
		if name, value, ok := strings.Cut(c.header, ": "); ok {
			req.Header.Set(name, value)
		}
		var subject string
		call, refusal := route(req, 100)
		if refusal == nil {
			subject, _ = call.message()
		}
		if subject != c.subject || statusOf(refusal) != c.status {
			t.Errorf("%s: got %q and %d, want %q and %d", c.request, subject, statusOf(refusal), c.subject, c.status)
		}
	}
}

// Only a stream's acknowledgement gives the status 200. The replies of other subscribers give no response.
func TestRepliesToAPublish(t *testing.T) {
	for reply, want := range map[string]int{
		`{"stream":"SALES","seq":7}`: http.StatusOK,
		`{"error":{"code":503,"err_code":10077,"description":"maximum bytes exceeded"}}`: http.StatusServiceUnavailable,
		`{"error":{"code":409,"description":"the ID was used for another payload"}}`:     http.StatusConflict,
		`{"error":{"code":409,"err_code":10158,"description":"in process"}}`:             http.StatusServiceUnavailable,
		`{"stream":"SALES"}`: 0,
		`thanks`:             0,
	} {
		if got := statusOf(publish{"pos.sale", "1"}.answer(&message{data: []byte(reply)})); got != want {
			t.Errorf("%s: got %d, want %d", reply, got, want)
		}
	}
}

func statusOf(r *response) int {
	if r == nil {
		return 0
	}
	return r.status
}
