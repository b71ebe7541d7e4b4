/** The JSON of the commands that set up and watch the plugin. */
import type { EventMessage } from '../../admin/messages.js';
import type { NotificationView } from '../../cluster/notifications/notifications.js';
import type { Check } from '../../dataplane/host-checks/check.js';
import type { LogLine } from '../../docker/container-logs.js';
import { findingJson, operationJson } from './common.js';
import {
  boolean,
  enumOf,
  extended,
  list,
  map,
  maybe,
  message,
  object,
  string,
  strings,
  withRows,
} from './shape.js';

const build = object({ version: string, commit: maybe(string), node: string });

export const versionsJson = object({ client: build, plugin: maybe(build), error: message });

export const installedJson = object({ version: string });

export const settingsJson = map(string);

export const explanationJson = object({ text: message });

const check = object<Check & { means: string; todo: string }>({
  name: string,
  state: enumOf('ok', 'skip', 'warn', 'fail'),
  found: message,
  means: message,
  todo: message,
  finding: maybe(findingJson),
});

export const diagnosisJson = withRows(object({ healthy: boolean, checks: list(check) }), 'checks');

export const eventJson = object<EventMessage>({
  timeNano: string,
  node: string,
  type: string,
  action: string,
  actor: string,
  attributes: map(string),
  scope: string,
});

export const logLineJson = object<LogLine>({
  time: string,
  id: string,
  container: string,
  isError: boolean,
  text: string,
});

export const operationRowJson = extended(operationJson, { operation: string });

export const canceledOperationsJson = object({ canceled: strings });

export const newNotificationJson = object({ kind: string, isChanged: boolean });

const notification = object<NotificationView>({
  kind: string,
  server: maybe(string),
  isForFailuresOnly: boolean,
  failure: maybe(
    object<NonNullable<NotificationView['failure']>>({ at: string, reason: message, retryAt: maybe(string) }),
  ),
});

export const notificationRowJson = extended(notification, { service: string, problem: message });

export const testedNotificationsJson = object({ tested: strings });
