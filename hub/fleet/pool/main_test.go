package pool_test

import (
	"os"
	"testing"

	"petiole/storage/storetest"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }
