# shellcheck shell=sh
# Writes an empty restic repository to the current folder. Its password is that of the volume `pg`
# below the root password `hunter2`. Its key has a low scrypt cost; `restic init` chooses 0.5 s.
mkdir data index keys locks snapshots
base64 -d > config <<END
7hj/3AWQ2j7ajgFn6/Yn1Zt9DUhGeDQ2IrBsAFeiTtxoSdVc+o5mifUmfjUKWOIinr+wvto3A9B/
4ljecuZltmKBc67/0B0gbjquE4rlQg5o+BZIBB+lodTVh29rmCXDlFnAZZAgw5jifxr5yhBKcXDi
neNeAvVfpPcGC+/+znHu+Cn5JNNNxsQ92cSnAahtVB703E8yLxwTm1/xgCYJGA==
END
cat > key <<END
{
  "created": "2026-01-01T00:00:00Z",
  "kdf": "scrypt",
  "N": 128,
  "r": 1,
  "p": 1,
  "salt": "k7KUN9JndKo3BR6L44agB5IOS+JagiFSDiSc43GXOKIlSP9GAVhNSLouSGtM6aDKeShIEOpcu23HKnySgkfcPA==",
  "data": "IQYs7wZqJ27bHMZ8NV/sSaFwDlbJfqeb1UnWj+S7IqJaHrTMWUE1Ocnn7muSVCJqJ7IgXkErhlqoDUdJ4WjHBGV+sXSYM5pMtNkETNMVjuLFWSybrYmz/jtFDVpK0bjeBqL3a90Umc2oK8gRd5YWn2uwxf3vztAP8ijlfh66bZnATDKZ6zcF8W3lUSaqm1jzZDqlsSgxFVU4PCRAuVcjoTh78J6jEQ=="
}
END
mv key "keys/$(sha256sum key | head -c 64)"
