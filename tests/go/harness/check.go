package harness

import (
	"os"
	"strconv"
	"testing"
)

// Check ends the test at an error.
func Check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Need(f())(t) is what f returns, and ends the test if that is an error.
func Need[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		Check(t, err)
		return value
	}
}

// Size selects the size of a test: the short form with -short, and else the long one.
func Size[T any](short, long T) T {
	if testing.Short() {
		return short
	}
	return long
}

// GivenSize is the number in RUSD_TEST_SIZE, or else the usual size of a test. Each test says what it counts.
func GivenSize(t testing.TB, usual int) int {
	t.Helper()
	if text := os.Getenv("RUSD_TEST_SIZE"); text != "" {
		return Need(strconv.Atoi(text))(t)
	}
	return usual
}
