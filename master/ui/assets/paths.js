// Generated from the table of operations: BRAMBLE_UPDATE_GOLDEN=1 make check
import { encode } from './api.js';

export const UiRemedy = () => `/ui/part/remedy`;
export const CreateApp = () => `/v2/apps`;
export const PutApps = () => `/v2/apps`;
export const PutApp = (/** @type {string} */ app) => `/v2/apps/${encode(app)}`;
export const CreateGroup = (/** @type {string} */ group) => `/v2/groups/${encode(group)}`;
export const CreatePod = () => `/v2/pods`;
export const PutPod = (/** @type {string} */ pod) => `/v2/pods/${encode(pod)}`;
export const LoadImage = () => `/v1/bramble/images`;
export const AwaitOutcome = () => `/v1/bramble/outcome`;
export const GetProjectSource = (/** @type {string} */ project) => `/v1/bramble/projects/${encode(project)}/source`;
export const EditProject = (/** @type {string} */ project) => `/v1/bramble/projects/${encode(project)}/source`;
export const GetVolume = (/** @type {string} */ volume) => `/v1/bramble/volumes/${encode(volume)}`;
export const GetCurrentUser = () => `/v1/bramble/whoami`;
export const GetDrain = (/** @type {string} */ agent) => `/v1/bramble/agents/${encode(agent)}/drain`;
export const DrainAgent = (/** @type {string} */ agent) => `/v1/bramble/agents/${encode(agent)}/drain`;
export const UndrainAgent = (/** @type {string} */ agent) => `/v1/bramble/agents/${encode(agent)}/drain`;
export const UploadOs = (/** @type {string} */ agent) => `/v1/bramble/agents/${encode(agent)}/os`;
export const TryOs = (/** @type {string} */ agent) => `/v1/bramble/agents/${encode(agent)}/os/try`;
export const Translate = () => `/v1/bramble/translate`;
export const GetBackupSchedule = () => `/v1/bramble/backups/schedule`;
