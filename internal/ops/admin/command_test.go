package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestLargeRequestNamesItsLimit(t *testing.T) {
	if _, err := EncodeRequest(strings.Repeat("x", maxCommand)); !strings.Contains(fmt.Sprint(err), "has not run") {
		t.Errorf("the caller gets %v", err)
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", strings.NewReader(strings.Repeat("x", 2000)))
	r.Body = http.MaxBytesReader(w, r.Body, 1<<10)
	ServeCommand(w, r, Caller{}, nil, nil)
	if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "more than 1 KiB") {
		t.Errorf("the program answers %d %s", w.Code, w.Body)
	}
}
