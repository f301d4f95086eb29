// The entry point of every page.
import { handleActions } from './actions.js';
import { openNamedControl } from './controls.js';
import { formatTimes, one } from './dom.js';
import { connect, loadParts } from './live.js';
import { followLogs } from './logs.js';
import { handleOsUpdates } from './os.js';
import { resumeOutcomes } from './outcome.js';
import { handleUploads } from './upload.js';

const TICK_MS = 1000;

function refresh() {
  if (!document.hidden) formatTimes();
  loadParts();
  followLogs();
}

one('#language').onchange = (/** @type {any} */ { target }) => {
  document.cookie = `language=${target.value}; Path=/ui; Max-Age=31536000; SameSite=Strict`;
  location.replace(location.href.replace(/#.*/, '').replace('/first-user', '/login'));
};

// The login page has no cluster state.
if (one('.shell')) {
  handleActions();
  handleOsUpdates();
  if (one('#upload')) handleUploads(one('#upload'));
  document.addEventListener('updated', refresh);
  document.addEventListener('visibilitychange', () => {
    connect();
    refresh();
  });
  setInterval(refresh, TICK_MS);
  refresh();
  connect();
  resumeOutcomes();
  window.addEventListener('hashchange', openNamedControl);
  openNamedControl();
}
