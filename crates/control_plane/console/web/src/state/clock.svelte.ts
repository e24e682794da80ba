// The server's time, so that durations are right on a computer whose clock is not.

let offset = 0;
let now = $state(Date.now());

setInterval(() => {
  if (!document.hidden) now = Date.now() + offset;
}, 1000);

export const clock = {
  get now(): number {
    return now;
  },
  set now(serverTime: number) {
    offset = serverTime - Date.now();
    now = serverTime;
  },
};
