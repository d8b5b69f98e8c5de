package link

import (
	"os"
	"testing"

	"petiole/internal/testkit/storetest"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }
